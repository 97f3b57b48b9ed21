// The client against scripted answers, on a clock that moves only when the client sleeps.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Client, connectAt, fetchRequest, phaseAt } from '../hongbao.js';

const ok = (json, headers = {}) => ({ status: 200, headers, body: JSON.stringify(json) });
const refusal = (status, code, more) => ({ ...ok({ error: { code, retryable: status === 503, ...more } }), status });
const payout = (purse) => ok({ enabled: true, needs_withdrawal: true, refresh_after_ms: 20000, purses: [purse] });
const withClaims = (json) => `e30.${Buffer.from(json).toString('base64url')}.s`;
const jwt = (sub, serial) => withClaims(JSON.stringify({ sub, serial }));

/** Returns a token as a node countersigns it for a user's number or name. */
function countersigned(token, id, allowance) {
  const isNamed = typeof id === 'string';
  const session = Buffer.alloc(allowance ? 53 : 49, 1);
  session[0] = allowance ? 4 : 2 + Number(isNamed);
  if (!isNamed) session.writeBigUInt64BE(id, 1);
  return `${Buffer.concat([session, Buffer.from(isNamed ? id : ''), Buffer.alloc(16)]).toString('base64url')}~${token}`;
}

const LOST = null;
const BUSY = refusal(503, 'overloaded');
const NOTHING = ok({ outcome: 'nothing' });
const WON = ok({ outcome: 'packet', ticket: 'T', history: 'H' });
const OPENED = ok({ packet_id: 'P', amount_fen: 88 });
const OWED = payout({ status: 'needs_withdrawal' });
const ORDERED = payout({ status: 'on_its_way' });
const BILLED = payout({ status: 'needs_confirmation', confirmation: { package: 'bill' } });

/** Returns a client of edges a, b and c that gets these answers, and a function that lists a field of its requests. */
function scripted(answers, saved = {}, options = {}) {
  let now = 0;
  const requests = [];
  const client = new Client({
    edges: ['a', 'b', 'c'],
    saved: { token: 'token', ...saved },
    save: (state) => Object.assign(saved, state),
    clock: { now: () => now, sleep: async (ms) => (now += ms), random: () => 0.25 },
    async request({ url, method, headers, body, keepalive }) {
      assert.ok(requests.length < answers.length, `unexpected ${method} ${url}`);
      requests.push({ edge: url[0], url, at: now, method, keepalive, ...headers, ...JSON.parse(body ?? '{}') });
      return answers[requests.length - 1];
    },
    ...options,
  });
  return { client, sent: (field) => requests.map((request) => request[field]) };
}

test('a packet and its history outlive a restart, and no shake replaces an unopened one', async () => {
  const saved = {};
  await scripted([WON], saved).client.shake();
  const { client, sent } = scripted([OPENED, NOTHING], saved);
  assert.equal((await client.shake()).outcome, 'packet');
  await client.open();
  await client.shake();
  assert.deepEqual(sent('ticket'), ['T', undefined]);
  assert.deepEqual(sent('history'), [undefined, 'H']);
});

test('two shakes at once are one', async () => {
  const { client, sent } = scripted([WON]);
  await Promise.all([client.shake(), client.shake()]);
  assert.deepEqual(sent('edge'), ['a']);
});

for (const [behaviour, answers, edges] of [
  ['stays at the node that may hold a lost ticket', [LOST, BUSY, ok({ outcome: 'throttled', retry_after_ms: 50 }), BUSY], 'aaaaa'],
  ['takes the error of a proxy for a lost answer', [{ status: 504, headers: {}, body: '{"error":{"code":504}}' }], 'aa'],
  ['leaves a node that drops it twice', [LOST, LOST], 'aab'],
  ['returns to that node if none was reached', [LOST, LOST, LOST, LOST], 'aabca'],
  ['leaves a node that stays busy', [LOST, BUSY, BUSY, BUSY, BUSY, BUSY], 'aaaaaab'],
  ['leaves at once a node that has issued nothing', [BUSY, ok({ outcome: 'closed' })], 'abc'],
]) {
  test(`a shake ${behaviour}`, async () => {
    const { client, sent } = scripted([...answers, WON]);
    assert.equal((await client.shake()).outcome, 'packet');
    assert.equal(sent('edge').join(''), edges);
  });
}

test('behind one name, a shake leaves a node that cannot issue over a new connection', async () => {
  const connections = [];
  const answers = [ok({ outcome: 'closed' }), WON];
  const request = async ({ connection }) => answers[connections.push(connection) - 1];
  const { client } = scripted([], {}, { edges: ['a'], request });
  assert.equal((await client.shake()).outcome, 'packet');
  assert.deepEqual(connections, [0, 1]);
});

test('shakes rest for as long as nodes ask', async () => {
  const crowded = ok({ outcome: 'nothing' }, { 'Hongbao-Interval-Ms': '3000' });
  const { client, sent } = scripted([crowded, ok({ outcome: 'throttled', retry_after_ms: 70 }), NOTHING, NOTHING]);
  for (let shakes = 0; shakes < 3; shakes++) await client.shake();
  assert.deepEqual(sent('at'), [0, 3000, 3070, 3570]);
});

test('a call below the level of a node goes to another', async () => {
  const { client, sent } = scripted([ok({ outcome: 'nothing' }, { 'hongbao-level': '128' }), ok({ packets: [] })]);
  await client.shake();
  await client.packets();
  assert.deepEqual(sent('edge'), ['a', 'b']);
});

test('an open is repeated at any node, after growing and varied pauses', async () => {
  const { client, sent } = scripted([BUSY, BUSY, refusal(503, 'overloaded', { retry_after_ms: 8000 }), OPENED], { ticket: 'T' });
  const waits = [];
  assert.equal((await client.open((ms) => waits.push(ms))).amount_fen, 88);
  assert.equal(sent('edge').join(''), 'abca');
  assert.deepEqual(waits, [1250, 2500, 10000]);
});

test('a ticket outlives an expired session, and goes with a final refusal', async () => {
  const { client } = scripted([refusal(401, 'token_expired'), refusal(410, 'expired')], { ticket: 'T' });
  await assert.rejects(client.open(), { needsLogin: true });
  await assert.rejects(client.open(), { code: 'expired' });
  assert.equal(client.state.ticket, undefined);
});

test('a new token keeps the ticket only for the same user', () => {
  const own = (format, user) => Buffer.from([format, 0, 0, 0, 0, 0, 0, 0, user, 9]).toString('base64url');
  for (const [token, next, ticket] of [
    [jwt('王芳', 1), jwt('王芳', 2), 'T'],
    [jwt('王芳', 1), jwt('王方', 2), undefined],
    [own(2, 7), own(4, 7), 'T'],
    [own(2, 7), own(2, 8), undefined],
  ]) {
    const { client } = scripted([], { token, ticket: 'T' });
    client.logIn(next);
    assert.equal(client.state.token, next);
    assert.equal(client.state.ticket, ticket);
  }
});

test('a packet waits for its user while others use the device, and no token does', () => {
  const own = (user) => Buffer.from([2, 0, 0, 0, 0, 0, 0, 0, user, 9]).toString('base64url');
  for (const [token, other, again] of [[countersigned(jwt('7', 1), 7n), jwt('8', 1), jwt('7', 2)], [own(7), own(8), own(7)]]) {
    const { client } = scripted([], { token, ticket: 'T', sponsor: 'Acme' });
    client.logOut();
    assert.ok(!JSON.stringify(client.state).includes(token.slice(-12)));
    client.logIn(other);
    assert.deepEqual([client.state.ticket, client.state.sponsor], [undefined, undefined]);
    client.logIn(again);
    assert.deepEqual([client.state.ticket, client.state.sponsor, client.state.earlier], ['T', 'Acme', undefined]);
  }
});

test('an account is named by the id in its token', () => {
  const own = (format, rest) => Buffer.concat([Buffer.from([format, 0, 0, 0, 0, 0, 0, 1, 0]), Buffer.alloc(96), Buffer.from(rest)]).toString('base64url');
  const { client } = scripted([]);
  const tokens = [jwt('王芳', 1), own(2, ''), own(3, 'mei'), own(4, '\0\0\0\x01mei'), 'garbled'];
  assert.deepEqual(tokens.map((token) => client.nameOf(token)), ['王芳', '256', 'mei', 'mei', '']);
});

for (const [user, id, first, same, other] of [
  ['a number', 7n, '{"sub":"app","uid":7,"n":1}', '{"sub":"app","uid":"7","n":2}', '{"sub":"app","uid":8,"n":1}'],
  ['a long number', 1873459921034567681n, '{"uid":1873459921034567681}', '{"uid":1873459921034567681,"n":2}', '{"uid":1873459921034567680}'],
  ['a prefixed name', 'wx:王芳', '{"sub":"a","openid":"王芳"}', '{"sub":"b","openid":"\\u738b芳"}', '{"sub":"a","openid":"王方"}'],
  ['an id at one issuer', 7n, '{"iss":"a","sub":"7"}', '{"iss":"a","sub":"7","n":2}', '{"iss":"b","sub":"7"}'],
]) {
  test(`the client knows its user by ${user}, through logins that no node has seen`, () => {
    for (const allowance of [undefined, 3]) {
      const saved = { token: countersigned(withClaims(first), id, allowance), ticket: 'T' };
      scripted([], saved).client.logIn(withClaims(same));
      const { client } = scripted([], saved);
      assert.equal(client.state.ticket, 'T');
      assert.equal(client.userOf(withClaims(first)), 'same');
      client.logIn(withClaims(other));
      assert.equal(client.state.ticket, undefined);
    }
  });
}

test('without a word from a node and without sub, the claims that outlast a login name the user', () => {
  const { client } = scripted([], { token: withClaims('{"uid":"7","iat":1}') });
  assert.equal(client.userOf(withClaims('{"uid":"7","iat":2}')), 'same');
  assert.equal(client.userOf(withClaims('{"uid":"8","iat":1}')), 'other');
  assert.equal(client.userOf('stale'), 'nobody');
});

test('no forged token leads from one user to another', () => {
  const session = countersigned(jwt('7', 1), 7n);
  const { client } = scripted([], { token: session });
  assert.equal(client.userOf(`${jwt('7', 2)}é`), 'nobody');
  const [, claims] = jwt('8', 1).split('.');
  assert.equal(client.userOf(`${session.slice(0, 12)}.${claims}.x`), 'other');
});

test('a countersignature that comes with a login counts for nothing', () => {
  const { client } = scripted([], { token: countersigned(jwt('7', 1), 7n) });
  assert.equal(client.userOf(countersigned(jwt('8', 1), 7n)), 'other');
  client.logIn(countersigned(jwt('7', 2), 8n));
  assert.equal(client.state.token, jwt('7', 2));
});

test('a countersigned token replaces only the one that was sent', async () => {
  const signed = (token) => ok({ packets: [] }, { 'session-token': token, 'cache-control': 'no-store' });
  const { client, sent } = scripted([signed('first~token'), signed('late~token')]);
  await client.packets();
  const listing = client.packets();
  client.logIn('newer');
  await listing;
  assert.deepEqual(sent('authorization'), ['Bearer token', 'Bearer first~token']);
  assert.equal(client.state.token, 'newer');
});

for (const [answer, call, headers, token] of [
  ['that a cache may have kept', 'packets', { 'session-token': 'head~token' }, 'token'],
  ['for another user', 'shake', { 'session-token': 'head~other', 'cache-control': 'no-store' }, 'token'],
  ['to a POST, even without a mark,', 'shake', { 'session-token': 'head~token' }, 'head~token'],
]) {
  test(`an answer ${answer} leaves the token as ${token}`, async () => {
    const { client } = scripted([ok({}, headers)]);
    await client[call]();
    assert.equal(client.state.token, token);
  });
}

test('a list brings back a lost ticket, but not one that was opened since', async () => {
  const listed = ok({ packets: [{ packet_id: 'P' }], won: { ticket: 'T', history: 'H' } });
  const { client } = scripted([listed, OPENED, listed]);
  await client.packets();
  await client.open();
  await client.packets();
  assert.equal(client.state.ticket, undefined);
});

for (const [outcome, canConfirm, answers, methods] of [
  ['cannot_confirm', false, [OWED], 'GET'],
  ['shown', true, [OWED, ORDERED, BILLED, BILLED], 'GET POST GET POST'],
  ['cancelled', true, [BILLED], 'GET'],
  ['slow', true, [OWED, ORDERED, ORDERED, ORDERED], 'GET POST GET GET'],
  ['requested', false, [ok({ purses: [] }), ok({ purses: [] })], 'GET POST'],
]) {
  test(`a withdrawal that ends as ${outcome} sends ${methods}`, async () => {
    const { client, sent } = scripted(answers);
    const confirm = async () => (outcome === 'cancelled' ? 'cancelled' : 'shown');
    assert.equal(await client.withdraw({ canConfirm: () => canConfirm, confirm }), outcome);
    assert.equal(sent('method').join(' '), methods);
  });
}

test('an answer about money that was overtaken is not passed on', async () => {
  const told = [];
  const late = new Promise((resolve) => setImmediate(resolve, OWED));
  const { client } = scripted([late, ORDERED], {}, { onPayout: ({ purses }) => told.push(purses[0].status) });
  await Promise.all([client.payout(), client.payout()]);
  assert.deepEqual(told, ['on_its_way']);
});

test('the event is read without a token, and a cached answer does not set the time back', async () => {
  const date = 'Fri, 05 Feb 2027 12:00:04 GMT';
  const { client, sent } = scripted([ok({}, { date }), ok({}, { date: 'Fri, 05 Feb 2027 12:00:00 GMT' })]);
  await client.event();
  await client.event();
  assert.deepEqual(sent('authorization'), [undefined, undefined]);
  assert.equal(client.now(), Date.parse(date));
});

test('an open sends its channel with every attempt', async () => {
  const { client, sent } = scripted([LOST, OPENED], { ticket: 'T' });
  await client.open(undefined, { channel: 'poster', first: true });
  assert.deepEqual(sent('channel'), ['poster', 'poster']);
  assert.deepEqual(sent('first'), [true, true]);
});

for (const token of ['token', undefined]) {
  test(`a count names no user, with the token ${token}`, async () => {
    const { client, sent } = scripted([ok({}), ok({})], { token });
    await client.countVisit('poster');
    await client.countClick('', 'Cedar Bank');
    assert.deepEqual(sent('url'), ['a/v1/visit', 'a/v1/click']);
    assert.deepEqual(sent('channel'), ['poster', '']);
    assert.deepEqual(sent('sponsor'), [undefined, 'Cedar Bank']);
    assert.deepEqual(sent('authorization'), [undefined, undefined]);
    assert.deepEqual(sent('keepalive'), [true, true]);
  });
}

test('the answer to a count changes neither the edge, the pace nor the clock', async () => {
  const crowded = ok({ outcome: 'nothing' }, { 'hongbao-interval-ms': '3000' });
  const upsetting = ok({}, { 'hongbao-level': '384', date: new Date(99000).toUTCString() });
  const answers = [LOST, BUSY, refusal(404, 'not_found'), upsetting];
  const { client, sent } = scripted([crowded, ...answers, NOTHING]);
  await client.shake();
  for (let counts = 0; counts < answers.length; counts++) await client.countVisit('poster');
  await client.shake();
  assert.equal(sent('edge').join(''), 'aaaaaa');
  assert.equal(sent('at').at(-1), 3000);
  assert.equal(client.now(), 3000);
});

test('a count survives a request function that throws', async () => {
  const { client } = scripted([], {}, { request: () => assert.fail('broken') });
  await client.countClick('poster', 'Cedar Bank');
});

test('fetch is asked to keep a click alive', async (context) => {
  const fetch = context.mock.method(globalThis, 'fetch', async () => new Response('{}'));
  await new Client({ edges: ['a'], request: fetchRequest }).countClick('poster', 'Cedar Bank');
  assert.equal(fetch.mock.calls[0].arguments[1].keepalive, true);
});

test('a token tells its start and end, if it states them', () => {
  const bytes = Buffer.alloc(105, 2);
  bytes.writeBigUInt64BE(1799000000123n, 17);
  bytes.writeBigUInt64BE(1799007200456n, 25);
  const own = bytes.toString('base64url');
  const timed = withClaims('{"sub":"ann","iat":1799000000,"exp":1799007200.5}');
  for (const [token, times] of [
    [own, [1799000000123, 1799007200456]],
    [countersigned(own, 7n), [1799000000123, 1799007200456]],
    [timed, [1799000000000, 1799007200500]],
    [countersigned(timed, 'ann'), [1799000000000, 1799007200500]],
    [withClaims('{"sub":"ann","exp":1799007200}'), [undefined, 1799007200000]],
    [withClaims('{"sub":"ann","iat":null,"exp":"soon"}'), [undefined, undefined]],
    [own.slice(0, 28), [undefined, undefined]],
    ['token', [undefined, undefined]],
    [undefined, [undefined, undefined]],
  ]) {
    const { client } = scripted([], { token });
    assert.deepEqual([client.issuedAt(), client.expiresAt()], times, token);
  }
});

test('a slot runs from its start until just before its end', () => {
  const slots = [100, 300].map((start) => ({ start_at: new Date(start).toJSON(), end_at: new Date(start + 100).toJSON() }));
  for (const [state, now, phase] of [
    ['open', 99, { name: 'between_slots', slot: 0, until: 100 }],
    ['open', 100, { name: 'running', slot: 0, until: 200 }],
    ['open', 200, { name: 'between_slots', slot: 1, until: 300 }],
    ['paused', 100, { name: 'paused', slot: 0 }],
    ['paused', 400, { name: 'over' }],
    ['over', 100, { name: 'over' }],
  ]) {
    assert.deepEqual(phaseAt({ state, slots }, now), phase);
  }
});

test('a crowd connects in every second from 55 to 5 before a slot', () => {
  const seconds = new Set(Array.from({ length: 5000 }, () => Math.floor(-connectAt(0) / 1000)));
  assert.deepEqual([Math.min(...seconds), Math.max(...seconds), seconds.size], [5, 54, 50]);
});
