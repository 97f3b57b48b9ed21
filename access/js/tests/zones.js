// The client against a cluster whose nodes are silent, slow, busy or restored, on a clock that moves only while all wait.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Client, fetchRequest } from '../hongbao.js';

const ROUND_TRIP_MS = 20;
const SHARED = 'x';
const jwt = (sub) => `e30.${Buffer.from(JSON.stringify({ sub })).toString('base64url')}.s`;
const addressesOf = (...nodes) => nodes.map((node) => ({ url: node, zone: node[0] }));

/** A cluster and the time around it. */
class Cluster {
  now = 0;
  timers = new Set();
  event = { id: 'gala', addresses: addressesOf('a', 'b', 'c') };
  /** By address, by address and connection as in `x#0`, or by call: `silent`, `refusing`, or the code of a refusal. */
  faults = {};
  lineMs = 0;
  /** Opens wait for an election until then. */
  electedAt = 0;
  level = 0;
  /** The opened packets by their ids, which are their tickets too. */
  books = new Map();
  issued = 0;
  asked = [];
  shakesUnderWay = 0;

  after(ms, wake) {
    const timer = { at: this.now + ms, wake };
    this.timers.add(timer);
    return () => this.timers.delete(timer);
  }

  sleep(ms) {
    return new Promise((wake) => this.after(ms, wake));
  }

  /** Lets time pass until a call has ended. Returns its result and the time that it took. */
  async run(call) {
    const began = this.now;
    let isDone = false;
    const result = call.finally(() => (isDone = true));
    result.catch(() => {});
    for (await new Promise(setImmediate); !isDone; await new Promise(setImmediate)) {
      const [next] = [...this.timers].sort((one, other) => one.at - other.at);
      this.timers.delete(next);
      this.now = Math.max(this.now, next.at);
      next.wake();
    }
    return { result: await result, ms: this.now - began };
  }

  /** Returns the requests since the last call of this. */
  takeAsked() {
    return this.asked.splice(0).join(' ');
  }

  async request({ url, body, timeoutMs, connection, abandoned }) {
    const [, node, word, ids, after] = url.match(/^(\w+)\/v1\/(\w+)(?:\?ids=(.*)|\?after=(.*))?$/);
    const call = ids === undefined ? word : ids ? 'look' : 'probe';
    this.asked.push(`${node}:${call}`);
    const weight = Number(call === 'shake');
    this.shakesUnderWay += weight;
    assert.ok(this.shakesUnderWay <= 1, 'two shakes are under way');
    const fault = this.faults[`${node}#${connection}`] || this.faults[call] || this.faults[node];
    const answer = await Promise.race([this.answer(node, call, { after, ...JSON.parse(body ?? '{}') }, fault, timeoutMs), abandoned]);
    this.shakesUnderWay -= weight;
    return answer ? { status: answer.error ? 503 : 200, headers: { 'hongbao-level': this.level }, body: JSON.stringify(answer) } : null;
  }

  async answer(node, call, { ticket, after }, fault, timeoutMs) {
    await this.sleep(fault === 'silent' ? timeoutMs : ROUND_TRIP_MS + this.lineMs);
    if (['silent', 'refusing'].includes(fault)) return null;
    if (fault) return { error: { code: fault, retryable: ['overloaded', 'unavailable'].includes(fault) } };
    if (call === 'event') return this.event;
    if (call === 'shake') return { outcome: 'packet', ticket: `T${++this.issued}` };
    if (call === 'packets') {
      const newestFirst = [...this.books.values()].reverse();
      const rest = newestFirst.slice(newestFirst.findIndex(({ packet_id }) => packet_id === after) + 1);
      return { packets: rest.slice(0, 20), more: rest.length > 20 };
    }
    if (call !== 'open') return { packets: [...this.books.values()], more: false };
    // Zone a is the last to hear of the new leader.
    if (this.now < this.electedAt) await this.sleep(this.electedAt - this.now + (node === 'a' ? 2 * ROUND_TRIP_MS : 0));
    this.books.set(ticket, { packet_id: ticket, state: 'credited' });
    return { packet_id: ticket, amount_fen: 88 };
  }

  /** Starts an app with the storage `saved`. By default its round is a, b, c and the shared address. */
  async start(saved = {}, random = () => 0) {
    const client = new Client({
      edges: [SHARED],
      saved: { token: jwt('mei'), ...JSON.parse(JSON.stringify(saved)) },
      save: (state) => Object.assign(saved, state),
      clock: { now: () => this.now, sleep: this.sleep.bind(this), after: this.after.bind(this), random },
      request: this.request.bind(this),
    });
    await this.run(client.event());
    this.takeAsked();
    return client;
  }

  async win(client) {
    await this.run(client.shake());
    await this.run(client.open());
    return this.takeAsked();
  }
}

for (const [faults, waitMs, asked] of [
  [{ a: 'silent' }, 320, 'a:open b:open b:shake'],
  [{ a: 'refusing' }, 40, 'a:open b:open b:shake'],
  [{ a: 'unavailable' }, 40, 'a:open b:open b:shake'],
  [{ a: 'silent', b: 'refusing' }, 340, 'a:open b:open c:open c:shake'],
  [{ a: 'refusing', b: 'refusing', c: 'refusing' }, 80, 'a:open b:open c:open x:open x:shake'],
]) {
  test(`an open takes ${waitMs} ms with ${JSON.stringify(faults)}, and the user stays where it was answered`, async () => {
    const cluster = new Cluster();
    const client = await cluster.start({ ticket: 'T' });
    cluster.faults = faults;
    assert.equal((await cluster.run(client.open())).ms, waitMs);
    await cluster.run(client.shake());
    assert.equal(cluster.takeAsked(), asked);
  });
}

test('a user stays away through a reload, and returns by connecting before a slot', async () => {
  const cluster = new Cluster();
  const saved = {};
  const first = await cluster.start(saved);
  cluster.faults = { a: 'refusing' };
  await cluster.win(first);
  cluster.faults = {};
  const client = await cluster.start(saved, () => 0.9);
  assert.equal(await cluster.win(client), 'b:shake b:open');
  await cluster.run(client.connect());
  assert.equal(await cluster.win(client), 'a:probe a:shake a:open');
});

test('an address that is no longer listed gets no call', async () => {
  const cluster = new Cluster();
  assert.equal(await cluster.win(await cluster.start({ edge: 'retired/' })), 'a:shake a:open');
});

test('users spread over all addresses, and those of a lost zone over all nodes of the others', async () => {
  const nodes = ['a1', 'a2', 'b1', 'b2', 'c1', 'c2'];
  const paths = new Set();
  for (let user = 0; user < 600; user++) {
    const cluster = new Cluster();
    cluster.event.addresses = addressesOf(...nodes);
    const client = await cluster.start({ ticket: 'T' }, Math.random);
    cluster.faults = { a1: 'silent', a2: 'silent' };
    await cluster.run(client.open());
    paths.add(cluster.takeAsked().replaceAll(':open', ''));
  }
  const expected = nodes.slice(2).flatMap((node) => [node, `a1 ${node}`, `a2 ${node}`]);
  assert.deepEqual([...paths].sort(), expected.sort());
});

test('an election costs one more request, and moves nobody', async () => {
  const cluster = new Cluster();
  const client = await cluster.start({ ticket: 'T' });
  cluster.electedAt = 800;
  await cluster.run(client.open());
  await cluster.run(client.shake());
  assert.equal(cluster.takeAsked(), 'a:open b:open a:shake');
});

test('an open is not repeated until the last sign of overload is five seconds old', async () => {
  for (const [electedAt, asked] of [[4000, 'a:shake a:open'], [6000, 'a:shake a:open b:open']]) {
    const cluster = Object.assign(new Cluster(), { level: 1, electedAt });
    assert.equal(await cluster.win(await cluster.start()), asked);
  }
});

for (const code of ['overloaded', 'unavailable']) {
  test(`a read that is refused as ${code} goes to no other zone, and moves nobody`, async () => {
    const cluster = new Cluster();
    const client = await cluster.start();
    cluster.faults = { a: code };
    await assert.rejects(cluster.run(client.packets()), { code });
    cluster.faults = {};
    assert.equal(await cluster.win(client), 'a:packets a:shake a:open');
  });
}

for (const [behaviour, trouble, waitMs, asked] of [
  ['leaves a silent node', { faults: { a: 'silent' } }, 1140, 'a:shake b:probe b:shake'],
  ['leaves it for one that refuses the probe', { faults: { a: 'silent', probe: 'overloaded' } }, 1140, 'a:shake b:probe b:shake'],
  ['leaves a refusing node at once', { faults: { a: 'refusing' } }, 60, 'a:shake a:shake b:shake'],
  ['waits for a slow line', { lineMs: 5000 }, 5020, 'a:shake b:probe'],
]) {
  test(`a shake ${behaviour}`, async () => {
    const cluster = new Cluster();
    const client = await cluster.start();
    Object.assign(cluster, trouble);
    assert.equal((await cluster.run(client.shake())).ms, waitMs);
    assert.equal(cluster.takeAsked(), asked);
    assert.equal(client.state.ticket, 'T1');
  });
}

for (const [call, fault, waitMs] of [['open', 'silent', 320], ['open', 'refusing', 40], ['shake', 'silent', 1140]]) {
  test(`with one name, a call of ${call} leaves a ${fault} connection for good`, async () => {
    const cluster = Object.assign(new Cluster(), { event: {} });
    const client = await cluster.start(call === 'open' ? { ticket: 'T' } : {});
    cluster.faults = { 'x#0': fault };
    assert.equal((await cluster.run(client[call]())).ms, waitMs);
    await cluster.run(cluster.sleep(1000));
    assert.equal((await cluster.run(client.connect())).ms, ROUND_TRIP_MS);
  });
}

for (const [call, fault, requestsMax] of [['open', 'refusing', 40], ['shake', 'refusing', 60], ['open', 'silent', 20], ['open', 'overloaded', 10]]) {
  test(`a call of ${call} makes at most ${requestsMax} requests a minute when 30 nodes are ${fault}`, async () => {
    const cluster = new Cluster();
    const nodes = Array.from({ length: 30 }, (_, number) => `${'abc'[number % 3]}${number}`);
    cluster.event.addresses = addressesOf(...nodes);
    const client = await cluster.start(call === 'open' ? { ticket: 'T' } : {});
    cluster.faults = Object.fromEntries([SHARED, ...nodes].map((node) => [node, fault]));
    const ending = client[call]();
    await cluster.run(cluster.sleep(60000));
    assert.ok(cluster.asked.length <= requestsMax, cluster.takeAsked());
    cluster.faults = {};
    await cluster.run(ending);
  });
}

test('a list opens again what a restore has lost, until the packet is released', async () => {
  const cluster = new Cluster();
  const saved = {};
  await cluster.win(await cluster.start(saved));
  const client = await cluster.start(saved);
  const list = async () => [(await cluster.run(client.packets())).result.packets.length, cluster.takeAsked()];
  assert.deepEqual(await list(), [1, 'a:packets']);
  cluster.books.clear();
  assert.deepEqual(await list(), [1, 'a:packets a:open a:packets']);
  cluster.books.get('T1').paid_fen = 0;
  await list();
  assert.deepEqual(saved.opened, []);
});

test('a list that an open has overtaken opens nothing again', async () => {
  const cluster = new Cluster();
  const client = await cluster.start({ ticket: 'T' });
  cluster.lineMs = 100;
  const listing = client.packets();
  cluster.lineMs = 0;
  await cluster.run(client.open());
  cluster.books.clear();
  await cluster.run(listing);
  assert.equal(cluster.takeAsked(), 'a:packets a:open');
});

test('a packet that opens and is never listed is opened again only once', async () => {
  const cluster = new Cluster();
  const client = await cluster.start();
  await cluster.win(client);
  cluster.books = Object.assign(new Map(), { set() {} });
  for (let lists = 0; lists < 2; lists++) await cluster.run(client.packets());
  assert.equal(cluster.takeAsked(), 'a:packets a:open a:packets a:packets');
});

test('recovering costs a look while tickets are kept, and a list only if one is missing', async () => {
  const cluster = new Cluster();
  const client = await cluster.start();
  const recover = async () => (await cluster.run(client.recover()), cluster.takeAsked());
  assert.equal(await recover(), '');
  await cluster.win(client);
  assert.equal(await recover(), 'a:look');
  cluster.books.clear();
  assert.equal(await recover(), 'a:look a:packets a:open a:packets');
});

for (const [code, keptCount] of [['unavailable', 1], ['token_expired', 1], ['expired', 0]]) {
  test(`${keptCount} tickets stay after a lost packet's open is refused as ${code}`, async () => {
    const cluster = new Cluster();
    const client = await cluster.start();
    await cluster.win(client);
    cluster.books.clear();
    const listing = client.packets();
    cluster.faults = { a: code, b: code, c: code, x: code };
    await cluster.run(listing);
    assert.equal(client.state.opened.length, keptCount);
  });
}

test('of a user with several pages of packets, exactly the lost ones are opened again', async () => {
  const cluster = new Cluster();
  const client = await cluster.start();
  for (let packets = 0; packets < 45; packets++) await cluster.win(client);
  await cluster.run(client.recover());
  assert.equal(cluster.takeAsked(), 'a:look a:look a:look');
  cluster.books.delete('T2');
  await cluster.run(client.recover());
  assert.equal(cluster.takeAsked(), 'a:look a:packets a:packets a:packets a:open a:packets');
  assert.deepEqual([cluster.books.size, client.state.opened.length], [45, 45]);
});

test('tickets are kept for the active event, and for a week', async () => {
  for (const change of [(cluster) => (cluster.now += 7 * 24 * 3600000), (cluster) => (cluster.event.id = 'next')]) {
    const cluster = new Cluster();
    const saved = {};
    const first = await cluster.start(saved);
    await cluster.win(first);
    assert.equal(saved.opened.length, 1);
    change(cluster);
    await cluster.run((await cluster.start(saved)).recover());
    assert.deepEqual([saved.opened, cluster.takeAsked()], [[], '']);
  }
});

test('no ticket passes to another user, also from a call that is under way', async () => {
  for (const [call, ticket] of [['open', undefined], ['shake', 'T3'], ['packets', undefined]]) {
    const cluster = new Cluster();
    const client = await cluster.start();
    await cluster.win(client);
    if (call === 'open') await cluster.run(client.shake());
    await cluster.run(cluster.sleep(1000));
    cluster.books.clear();
    const ending = client[call]();
    client.logIn(jwt('lan'));
    await cluster.run(ending);
    assert.deepEqual([client.state.opened, client.state.ticket], [undefined, ticket], call);
    assert.equal(cluster.books.has('T1'), false);
  }
});

test('fetch cancels a request that is abandoned', async (context) => {
  const untilAborted = (_, { signal }) => new Promise((_, fail) => signal.addEventListener('abort', fail));
  context.mock.method(globalThis, 'fetch', untilAborted);
  const request = { method: 'GET', url: SHARED, headers: {}, timeoutMs: 60000, abandoned: Promise.resolve() };
  assert.equal(await Promise.race([fetchRequest(request), new Promise((late) => setImmediate(late, 'under way'))]), null);
});
