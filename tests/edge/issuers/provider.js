// An OpenID Connect provider on loopback, with one client for each algorithm. It logs in whoever `login_hint` names.
// Usage: node provider.js PORT

import { generateKeyPairSync } from 'node:crypto';
import { createServer } from 'node:http';

import Provider from 'oidc-provider';

const port = Number(process.argv[2]);
const issuer = `http://127.0.0.1:${port}`;
/** Audience of the access tokens. That of an ID token is its client. */
const API = 'https://packets.example';

const keyPairs = [
  generateKeyPairSync('rsa', { modulusLength: 2048 }),
  generateKeyPairSync('ec', { namedCurve: 'P-256' }),
  generateKeyPairSync('ed25519'),
];

/**
 * Describes the client whose ID tokens are signed with an algorithm.
 * @param {'RS256' | 'ES256' | 'EdDSA'} algorithm
 * @returns {import('oidc-provider').ClientMetadata}
 */
function client(algorithm) {
  return {
    client_id: `app-${algorithm}`,
    client_secret: 'secret',
    redirect_uris: [`${issuer}/callback`],
    id_token_signed_response_alg: algorithm,
  };
}

const provider = new Provider(issuer, {
  clients: [client('RS256'), client('ES256'), client('EdDSA')],
  jwks: { keys: keyPairs.map((pair) => pair.privateKey.export({ format: 'jwk' })) },
  cookies: { keys: ['cookie key'] },
  pkce: { required: () => false },
  findAccount: (_context, accountId) => ({ accountId, claims: () => ({ sub: accountId }) }),
  features: {
    devInteractions: { enabled: false },
    resourceIndicators: {
      defaultResource: () => API,
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({ scope: 'shake', accessTokenFormat: 'jwt' }),
    },
  },
});

/**
 * Logs the user in and consents, in place of the pages that a person would see.
 * @param {import('node:http').IncomingMessage} request
 * @param {import('node:http').ServerResponse} response
 * @returns {Promise<void>}
 */
async function logIn(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const accountId = String(params.login_hint);
  const grant = new provider.Grant({ accountId, clientId: String(params.client_id) });
  grant.addOIDCScope('openid');
  grant.addResourceScope(API, 'shake');
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  await provider.interactionFinished(request, response, result);
}

const serveProvider = provider.callback();

createServer((request, response) => {
  const url = new URL(request.url ?? '/', issuer);
  if (url.pathname.startsWith('/interaction/')) {
    logIn(request, response).catch((error) => response.writeHead(500).end(String(error)));
  } else if (url.pathname === '/callback') {
    response.end(url.searchParams.get('code') ?? url.search);
  } else {
    serveProvider(request, response);
  }
}).listen(port, '127.0.0.1');
