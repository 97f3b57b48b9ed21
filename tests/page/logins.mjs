// Tests the page's ways to the login and back (session.js, renewal.js) on simulated time: `node --test logins.mjs`.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { IN_WECHAT, LIFETIME, MINUTE, PAGE, Phone, ROUND, SECOND, before, tokenFrom } from './phone.mjs';

const lasting = (start, length = LIFETIME) => ({ start, end: start + length });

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
