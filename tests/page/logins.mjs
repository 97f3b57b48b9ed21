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
  assert.equal(phone.logins.length, 1);
});

test('a user whose session has ended stays while the login service is down', async () => {
  const phone = waiting({ event: IN_WECHAT, isLoginUp: false });
  await phone.settle('session.isRefused = true; logInIfNeeded()');
  assert.equal(phone.logins.length, 0);
});

test('the back button leads from the login service to the page', async () => {
  const phone = waiting();
  await phone.waitUntil(before(11));
  phone.run('goToLogin()');
  assert.deepEqual(phone.logins.map(({ way }) => way), ['assign', 'assign']);
});

test('no renewal starts where it could not work', async () => {
  for (const obstacle of [{ hasStorage: false }, { event: IN_WECHAT, userAgent: 'Safari' }, { event: { login_url: undefined } }]) {
    const phone = waiting(obstacle);
    await phone.waitUntil(ROUND.start);
    assert.equal(phone.logins.length, 0);
  }
});

test('only a user whose session has ended is sent to the login, and only where it can work', async () => {
  const stored = { token: 'stale' };
  for (const [changes, logins] of [[{}, 0], [{ stored }, 1], [{ stored, event: IN_WECHAT, userAgent: 'Safari' }, 0]]) {
    const phone = new Phone(changes).open(PAGE);
    await phone.settle('session.isRefused = true; logInIfNeeded()');
    assert.equal(phone.logins.length, logins);
  }
});

test('a user who gives up on a slow login stays on the page', async () => {
  const phone = new Phone({ stored: { token: 'stale' } }).open(PAGE);
  phone.run('goToLogin()');
  phone.now += 5 * MINUTE;
  await phone.open(PAGE).settle('session.isRefused = true; logInIfNeeded()');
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

test('a login that began here changes the user without a question, and a link does not', () => {
  const token = tokenFrom(before(25), 'bo');
  const phone = waiting({ stored: { token: tokenFrom(before(90)), ticket: 'won', turn: 1 } });
  assert.equal(phone.run('isOwnersPhone()'), false);
  assert.equal(phone.open(`${PAGE}#token=${token}`).stored.offered, token);
  phone.run('keep({ offered: undefined }); goToLogin()');
  const { stored } = phone.open(`${PAGE}enter`, `token=${token}`);
  assert.deepEqual([stored.token, stored.ticket, stored.offered, stored.turn], [token, undefined, undefined, 2]);
});

test('a tab that has missed a change of user stores nothing, and loads again', () => {
  const phone = waiting();
  const others = { token: tokenFrom(before(25), 'bo'), ticket: 'won', turn: 1 };
  phone.stored = { ...others };
  phone.run("client.update({ edge: 'a1' })");
  assert.deepEqual([phone.stored, phone.reloads], [others, 1]);
});

test('a tab keeps the ticket that its user has won in another', () => {
  const phone = waiting();
  phone.stored.ticket = 'won';
  phone.run("client.update({ edge: 'a1' })");
  assert.deepEqual([phone.stored.ticket, phone.stored.edge], ['won', 'a1']);
});

test('the timetable is read within seconds, except while a crowd is there', () => {
  const phone = waiting();
  const pause = (now) => phone.run(`readingPause(known.event, ${now})`);
  for (const now of [before(11), ROUND.end + MINUTE]) assert.equal(pause(now), 7.5 * SECOND);
  for (const now of [before(10), before(1), before(-1)]) assert.equal(pause(now), 3 * MINUTE);
  assert.equal(pause(ROUND.end - 38 * SECOND), 30.5 * SECOND, 'shortly before the end');
  assert.equal(pause(ROUND.end - 7 * SECOND), 10 * SECOND, 'shortly after it');
});
