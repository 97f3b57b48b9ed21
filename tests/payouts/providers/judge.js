// Lets `alipay-sdk` and `wechatpay-axios-plugin` sign requests and answers. It calls only the test's loopback server.
// Usage: node judge.js TASK JSON

import crypto from 'node:crypto';
import { readFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

import { AlipaySdk } from 'alipay-sdk';
import { Formatter, Rsa } from 'wechatpay-axios-plugin';

// The package does not export this function.
import { signatureV3 } from './node_modules/alipay-sdk/dist/esm/util.js';

const read = (file) => readFileSync(file, 'utf8');

const tasks = {
  /** Returns the header `authorization` of a request. */
  wechatRequest({ key, method, target, body, merchant, serial, nonce, timestamp }) {
    const signature = Rsa.sign(Formatter.request(method, target, timestamp, nonce, body), read(key));
    return Formatter.authorization(merchant, nonce, signature, timestamp, serial);
  },

  /** Returns the headers that sign an answer. */
  wechatAnswer({ key, body }) {
    const timestamp = String(Formatter.timestamp());
    const nonce = Formatter.nonce();
    const signature = Rsa.sign(Formatter.response(timestamp, nonce, body), read(key));
    return { 'Wechatpay-Timestamp': timestamp, 'Wechatpay-Nonce': nonce, 'Wechatpay-Signature': signature };
  },

  /** Makes a request with a given nonce and time. Returns the answer's body, if the SDK accepts its signature. */
  async alipayRequest({ url, app, key, cert, alipayCert, roots, method, target, body, nonce, timestamp }) {
    if (new URL(url).hostname !== '127.0.0.1') {
      throw new Error(`${url} is not on loopback`);
    }
    crypto.randomUUID = () => nonce;
    syncBuiltinESMExports();
    Date.now = () => Number(timestamp);
    const sdk = new AlipaySdk({
      // Both lead to Alipay by default.
      endpoint: url,
      gateway: `${url}/gateway.do`,
      timeout: 60_000,
      appId: app,
      privateKey: read(key),
      keyType: 'PKCS8',
      appCertPath: cert,
      alipayPublicCertPath: alipayCert,
      alipayRootCertPath: roots,
    });
    const answer = await sdk.curl(method, target, body === '' ? {} : { body: JSON.parse(body) });
    return answer.data;
  },

  /** Returns the headers that sign an answer. */
  alipayAnswer({ key, body }) {
    const timestamp = String(Date.now());
    const nonce = crypto.randomUUID();
    const signature = signatureV3(`${timestamp}\n${nonce}\n${body}\n`, read(key));
    return { 'alipay-timestamp': timestamp, 'alipay-nonce': nonce, 'alipay-signature': signature };
  },
};

const [task, input] = process.argv.slice(2);
process.stdout.write(JSON.stringify(await tasks[task](JSON.parse(input))));
