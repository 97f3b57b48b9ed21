// A crowd of phones with the JavaScript client, which prints a line of JSON for each shake, open and failed call.
//
//   node crowd.mjs --edge URL… --tokens FILE --seconds N [--ca FILE] [--host NAME=IP,IP…]… [--pause-ms N] [--recover]
//
// Each line of FILE is one phone: a token, or a user's name, a space and a token. The crowd ends after its time or on
// SIGTERM, once the calls under way have ended. With `--recover`, each phone then opens again what a restore has lost.
//
// Invariants: no two phones share a connection. Every acknowledged open is printed once.

import { lookup as lookUpInDns } from 'node:dns/promises';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { isIP } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { Client, Refusal } from '../../../access/js/hongbao.js';

const PHONES_MAX = 2000;
const SECONDS_MAX = 3600;
/** Time after which a phone tries the next address of a name (RFC 8305). */
const NEXT_ADDRESS_AFTER_MS = 250;
/** Time that the calls under way have after the end. */
const ENDS_WITHIN_MS = 60000;

const { values: options } = parseArgs({
  options: {
    edge: { type: 'string', multiple: true },
    tokens: { type: 'string' },
    seconds: { type: 'string' },
    ca: { type: 'string' },
    host: { type: 'string', multiple: true, default: [] },
    'pause-ms': { type: 'string', default: '500' },
    recover: { type: 'boolean' },
  },
});
const seconds = Number(options.seconds);
const pauseMs = Number(options['pause-ms']);
if (!options.edge || !options.tokens || !(seconds > 0 && seconds <= SECONDS_MAX) || !(pauseMs >= 0)) {
  throw new Error(`give --edge URL, --tokens FILE, and --seconds from 1 to ${SECONDS_MAX}; --pause-ms takes a number`);
}
const users = readFileSync(options.tokens, 'utf8').split('\n').filter(Boolean).map((line) => line.trim().split(' '));
if (users.length > PHONES_MAX) throw new Error(`${options.tokens} has ${users.length} lines; give at most ${PHONES_MAX}`);
const ca = options.ca && readFileSync(options.ca);
const hosts = new Map(options.host.map((entry) => entry.split('=')).map(([name, list]) => [name, list.split(',')]));

let isOver = false;
const print = (line) => console.log(JSON.stringify(line));

/** Returns a name's addresses in the order that one phone has from its resolver. */
async function addressesOf(name, phone) {
  const all = hosts.get(name) ?? (await lookUpInDns(name, { all: true })).map(({ address }) => address).sort();
  const first = phone % all.length;
  return [...all.slice(first), ...all.slice(0, first)].map((address) => ({ address, family: isIP(address) }));
}

class Phone {
  /** One for each address and number of connection. */
  agents = new Map();
  /** The origin and the IP address that last answered each path. */
  answeredBy = {};

  constructor(number, user, token) {
    this.number = number;
    this.user = user;
    this.client = new Client({ edges: options.edge, request: (request) => this.send(request) });
    this.client.logIn(token);
  }

  send({ method, url, headers, body, timeoutMs, connection, abandoned }) {
    const { origin, pathname, protocol } = new URL(url);
    const { Agent, request } = protocol === 'https:' ? https : http;
    const place = `${origin} ${connection}`;
    if (!this.agents.has(place)) {
      const lookup = (name, _, found) => addressesOf(name, this.number).then((all) => found(null, all), found);
      const dialling = { lookup, autoSelectFamily: true, autoSelectFamilyAttemptTimeout: NEXT_ADDRESS_AFTER_MS };
      this.agents.set(place, new Agent({ keepAlive: true, ca, ...dialling }));
    }
    return new Promise((resolve) => {
      let isAnswered = false;
      const sent = request(url, { method, headers, agent: this.agents.get(place), signal: AbortSignal.timeout(timeoutMs) });
      sent.on('error', () => resolve(null));
      sent.on('response', async (response) => {
        const address = response.socket.remoteAddress;
        const pieces = await response.toArray().catch(() => null);
        isAnswered = true;
        if (pieces) this.answeredBy[pathname] = { edge: origin, address };
        resolve(pieces && { status: response.statusCode, headers: response.headers, body: Buffer.concat(pieces).toString() });
      });
      abandoned?.then(() => isAnswered || sent.destroy());
      sent.end(body);
    });
  }

  /** Makes a call, and prints its result with its wait. Returns undefined if it is refused. */
  async timed(call, fieldsOf = () => ({})) {
    const start = { call, user: this.user, start_ms: Date.now() };
    const began = performance.now();
    const answer = await this.client[call]().catch((error) => (error instanceof Refusal ? error : Promise.reject(error)));
    const line = { ...start, wait_ms: Math.round(performance.now() - began) };
    if (answer instanceof Refusal) return print({ ...line, refused: answer.code });
    print({ ...line, ...fieldsOf(answer), ...this.answeredBy[`/v1/${call}`] });
    return answer ?? {};
  }

  async play() {
    await sleep(Math.random() * pauseMs);
    while (!isOver && !(await this.timed('event'))) await sleep(pauseMs);
    while (!isOver) {
      // The rest that nodes ask for is no wait for an answer.
      await sleep(Math.max(this.client.restMs(), pauseMs * (0.5 + Math.random())));
      const shaken = await this.timed('shake', ({ outcome }) => ({ outcome }));
      if (shaken?.outcome === 'packet') await this.timed('open', ({ packet_id, amount_fen }) => ({ packet_id, amount_fen }));
    }
    if (options.recover) await this.timed('recover');
  }
}

function end() {
  isOver = true;
  setTimeout(() => {
    console.error(`some calls have no answer ${ENDS_WITHIN_MS} ms after the end`);
    process.exit(1);
  }, ENDS_WITHIN_MS).unref();
}

setTimeout(end, seconds * 1000).unref();
process.once('SIGTERM', end);
const phones = users.map((words, number) => new Phone(number, words.length > 1 ? words[0] : String(number + 1), words.at(-1)));
await Promise.all(phones.map((phone) => phone.play()));
for (const agent of phones.flatMap((phone) => [...phone.agents.values()])) agent.destroy();
