// Tests the page's ways to the login and back (session.js, renewal.js) on simulated time: `node --test logins.mjs`.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { createContext, runInContext } from 'node:vm';

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const LIFETIME = 30 * MINUTE;
const ROUND = { start: Date.parse('2027-02-05T12:00:00Z'), end: Date.parse('2027-02-05T12:10:00Z') };
const PAGE = 'https://packets.example/';
const LOGIN = 'https://login.example/login';
const IN_WECHAT = { wx_config_url: 'https://login.example/wx-config' };

const MODULES = ['js/hongbao', ...['dom', 'session', 'wechat', 'renewal'].map((name) => `src/edge/page/${name}`)];
/** The modules as one script, much as the edge serves them. */
const SCRIPT = MODULES.map((name) => readFileSync(new URL(`../../access/${name}.js`, import.meta.url), 'utf8'))
  .join('')
  .replace(/^import .*|^export /gm, '');

const before = (minutes) => ROUND.start - minutes * MINUTE;
const lasting = (start, length = LIFETIME) => ({ start, end: start + length });

function tokenFrom(issuedAt) {
  const claims = { sub: 'ada', iat: issuedAt / SECOND, exp: (issuedAt + LIFETIME) / SECOND };
  return `e30.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.signature`;
}

/** A browser with one tab. Its storage and its clock outlast each page. */
class Phone {
  now = before(25);
  stored = {};
  event = { state: 'open', login_url: LOGIN, slots: [{ start_at: new Date(ROUND.start).toISOString(), end_at: new Date(ROUND.end).toISOString() }] };
  userAgent = 'MicroMessenger';
  isIdle = true;
  isHidden = false;
  isLoginUp = true;
  hasStorage = true;
  /** The departures for the login service. */
  logins = [];

  constructor(changes = {}) {
    Object.assign(this, changes, { event: { ...this.event, ...changes.event } });
  }

  /** Loads the page, and follows it if it loads itself again. */
  open(address, form = '') {
    this.address = new URL(address);
    this.timers = [];
    this.next = undefined;
    this.page = createContext(this.globals(form));
    this.run(SCRIPT);
    this.run('takeToken()');
    if (this.next) return this.open(this.next);
    this.run(`known.event = ${JSON.stringify(this.event)}; keepLoginFresh(isIdle)`);
    return this;
  }

  globals(form) {
    const phone = this;
    const go = (way) => (address) => {
      if (address.startsWith(LOGIN)) this.logins.push({ at: this.now, way, parameters: new URL(address).searchParams });
      else this.next = address;
    };
    const setItem = (_, text) => {
      if (!this.hasStorage) throw new Error('storage is off');
      this.stored = JSON.parse(text);
    };
    return {
      URL,
      URLSearchParams,
      AbortController,
      self: {},
      Date: { now: () => this.now, parse: Date.parse },
      Math: Object.create(Math, { random: { value: () => 0.5 } }),
      location: Object.assign(this.address, { replace: go('replace'), assign: go('assign') }),
      history: { replaceState: (_state, _title, address) => (this.address.href = address) },
      localStorage: { getItem: () => JSON.stringify(this.stored), setItem },
      navigator: { userAgent: this.userAgent, onLine: true },
      document: {
        getElementById: () => ({ textContent: form }),
        get hidden() {
          return phone.isHidden;
        },
      },
      fetch: async () => (this.isLoginUp ? new Response('{}') : Promise.reject(new Error('no answer'))),
      setTimeout: (callback, ms) => this.timers.push({ callback, at: this.now + ms }),
      clearTimeout() {},
      addEventListener() {},
      isIdle: () => this.isIdle,
    };
  }

  run(code) {
    return runInContext(code, this.page);
  }

  async waitUntil(moment) {
    while (this.now < moment) {
      this.now += SECOND;
      const due = this.timers.filter(({ at }) => at <= this.now);
      this.timers = this.timers.filter((timer) => !due.includes(timer));
      for (const { callback } of due) callback();
      await new Promise(setImmediate);
    }
  }
}

/** Returns a phone on the page whose token ends as the round starts. Its moment to renew is 11 minutes before. */
const waiting = (changes) => new Phone({ stored: { token: tokenFrom(before(30)) }, ...changes }).open(PAGE);
const renewalMoment = new Phone().open(PAGE).run('renewalMoment');

test('renewals spread evenly from the first moment that covers the round to two minutes before it', () => {
  const moments = [0, 0.5, 1].map((random) => renewalMoment(lasting(before(60)), ROUND, before(50), random));
  assert.deepEqual(moments, [before(20), before(11), before(2)]);
});

test('users who arrive late spread over the rest of the window', () => {
  const moments = [0, 0.5].map((random) => renewalMoment(lasting(before(30)), ROUND, before(10), random));
  assert.deepEqual(moments, [before(10), before(6)]);
  assert.equal(renewalMoment(lasting(before(30)), ROUND, before(1), 0), undefined);
});

test('only a token that ends before the round does is renewed', () => {
  assert.equal(renewalMoment(lasting(before(20)), ROUND, before(15), 0), undefined);
  assert.equal(renewalMoment(lasting(before(21)), ROUND, before(15), 0), before(15));
});

test('a token that is shorter than the round is kept from ending near its start', () => {
  const longRound = lasting(ROUND.start, 2 * LIFETIME);
  assert.equal(renewalMoment(lasting(before(30)), longRound, before(25), 0), before(15));
  assert.equal(renewalMoment(lasting(before(10)), longRound, before(5), 0), undefined);
  assert.equal(renewalMoment(lasting(before(9), MINUTE), ROUND, before(9), 0), undefined);
});

test('a renewal keeps the unopened packet', async () => {
  const phone = waiting({ stored: { token: tokenFrom(before(30)), ticket: 'won' } });
  await phone.waitUntil(before(11));
  assert.deepEqual(phone.logins.map(({ at, parameters }) => [at, parameters.get('renewal')]), [[before(11), '1']]);
  const token = tokenFrom(phone.now);
  phone.open(`${PAGE}enter`, `token=${token}`);
  assert.equal(phone.stored.token, token);
  assert.equal(phone.stored.ticket, 'won');
});

for (const [outcome, fragment] of [['fails', ''], ['brings no longer token', `#token=${tokenFrom(before(29))}`]]) {
  test(`a renewal that ${outcome} is not repeated, and leaves a session`, async () => {
    const phone = waiting();
    await phone.waitUntil(before(11));
    await phone.open(PAGE + fragment).waitUntil(ROUND.start);
    assert.equal(phone.logins.length, 1);
    assert.ok(phone.run('hasSession()'));
  });
}

for (const [state, obstacle] of Object.entries({ hidden: { isHidden: true }, 'in use': { isIdle: false } })) {
  test(`a page that is ${state} renews afterwards, unless the round is about to start`, async () => {
    for (const [freeAt, logins] of [[before(1), 1], [ROUND.start - 10 * SECOND, 0], [before(-1), 0]]) {
      const phone = waiting(obstacle);
      await phone.waitUntil(freeAt);
      assert.equal(phone.logins.length, 0);
      await Object.assign(phone, { isHidden: false, isIdle: true }).waitUntil(freeAt + SECOND);
      assert.equal(phone.logins.length, logins);
    }
  });
}

test('a renewal waits while the login service is down', async () => {
  const phone = waiting({ event: IN_WECHAT, isLoginUp: false });
  await phone.waitUntil(before(5));
  assert.equal(phone.logins.length, 0);
  await Object.assign(phone, { isLoginUp: true }).waitUntil(before(4));
  assert.deepEqual(phone.logins.map(({ way }) => way), ['replace']);
});

test('the back button leads away from a login service that the page cannot probe', async () => {
  const phone = waiting();
  await phone.waitUntil(before(11));
  assert.deepEqual(phone.logins.map(({ way }) => way), ['assign']);
});

test('no renewal starts where it could not work', async () => {
  for (const obstacle of [{ hasStorage: false }, { event: IN_WECHAT, userAgent: 'Safari' }, { event: { login_url: undefined } }]) {
    const phone = waiting(obstacle);
    await phone.waitUntil(ROUND.start);
    assert.equal(phone.logins.length, 0);
  }
});

test('only a user whose session has ended is sent to the login, and only where it can work', () => {
  const stored = { token: 'stale' };
  for (const [changes, logins] of [[{}, 0], [{ stored }, 1], [{ stored, event: IN_WECHAT, userAgent: 'Safari' }, 0]]) {
    const phone = new Phone(changes).open(PAGE);
    phone.run('session.isRefused = true; logInIfNeeded()');
    assert.equal(phone.logins.length, logins);
  }
});

test('a user who gives up on a slow login stays on the page', () => {
  const phone = new Phone({ stored: { token: 'stale' } }).open(PAGE);
  phone.run('goToLogin()');
  phone.now += 5 * MINUTE;
  phone.open(PAGE).run('session.isRefused = true; logInIfNeeded()');
  assert.equal(phone.logins.length, 1);
});

test('the query stays when the token leaves the address', () => {
  const token = `token=${tokenFrom(before(25))}`;
  for (const changes of [{}, { userAgent: 'Safari' }, { hasStorage: false }]) {
    for (const arrival of [[`${PAGE}?utm_source=poster#${token}`], [`${PAGE}enter?utm_source=poster`, token]]) {
      const phone = new Phone(changes).open(...arrival);
      assert.equal(phone.address.href, `${PAGE}?utm_source=poster`);
      assert.equal(phone.run('hasSession() && channel'), 'poster');
    }
  }
});

test('the query is restored once after a login service that drops it', () => {
  const link = `${PAGE}?utm_source=mail&channel=poster`;
  for (const fragment of ['', `#token=${tokenFrom(before(25))}`]) {
    const phone = new Phone().open(link);
    phone.run('goToLogin()');
    assert.equal(phone.logins[0].parameters.get('return_to'), link);
    assert.equal(phone.open(PAGE + fragment).address.href, link);
    assert.equal(phone.run('channel'), 'poster');
    assert.equal(phone.open(PAGE).address.href, PAGE);
  }
});

test('a visit long after an abandoned login has no channel', () => {
  const phone = new Phone().open(`${PAGE}?channel=poster`);
  phone.run('goToLogin()');
  phone.now += 60 * MINUTE;
  assert.equal(phone.open(PAGE).run('channel'), '');
});
