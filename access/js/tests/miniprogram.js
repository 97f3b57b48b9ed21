// The example's page with the client, in a context that has only the language, and stand-ins for timers and `wx`.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';

const TOKEN = `e30.${Buffer.from('{"sub":"openid"}').toString('base64url')}.s`;
const BILL = { mchId: '19', appId: 'wx1', package: 'bill' };
const payout = (purse) => ({ enabled: true, needs_withdrawal: true, purses: [purse] });
const ANSWERS = {
  'POST /wx-login': { token: TOKEN },
  'GET /v1/event': { state: 'over', name: '灯会', brand: {}, slots: [] },
  'POST /v1/shake': { outcome: 'packet', ticket: 'T', history: 'H', sponsor: '青禾' },
  'POST /v1/open': { amount_fen: 880 },
  'GET /v1/payout': payout({ can_withdraw: true }),
  'POST /v1/payout': payout({ confirmation: BILL }),
};

/** Starts the mini program on a phone, and returns its page. Its timers wait in `page.timers` for `page.wait()`. */
function launch(phone, answers = ANSWERS) {
  const wx = {
    request({ method, url, header, success, complete }) {
      const call = `${method} ${new URL(url).pathname}`;
      if (!/event|login/.test(call)) assert.equal(header.authorization, `Bearer ${TOKEN}`);
      success({ statusCode: 200, header: {}, data: JSON.stringify(answers[call]) });
      complete();
    },
    login: ({ success }) => success({ code: 'code' }),
    canIUse: () => true,
    requestMerchantTransfer(options) {
      phone.confirmed = options.package;
      options.success();
    },
    getStorageSync: (key) => phone[key] ?? '',
    setStorageSync: (key, value) => (phone[key] = value),
  };
  const timers = new Set();
  const setTimeout = (wake, ms) => [...timers.add({ wake, ms })].at(-1);
  const clearTimeout = (timer) => timers.delete(timer);
  const page = {
    timers,
    setData: (data) => Object.assign(page.data, data),
    async wait() {
      assert.equal(timers.size, 1);
      const [timer] = timers;
      timers.clear();
      await timer.wake();
      return timer.ms;
    },
  };
  const modules = ['../hongbao.js', '../miniprogram/rain.js'].map((file) => readFileSync(new URL(file, import.meta.url)));
  const script = modules.join('').replace(/^import .*|^export /gm, '');
  runInNewContext(script, { wx, setTimeout, clearTimeout, Page: (members) => Object.assign(page, members) });
  return page;
}

test('a mini program logs in, wins, opens after a restart, and withdraws', async () => {
  const phone = {};
  const first = launch(phone);
  await first.onShake();
  assert.equal(first.data.message, '青禾 送你一个红包');

  const page = launch(phone);
  await page.onShow();
  assert.deepEqual({ ...page.data }, { title: '灯会', message: '活动已结束', isBusy: false, hasPacket: true, canWithdraw: true });
  await page.onOpen();
  assert.equal(page.data.message, '¥8.80');
  await page.onWithdraw();
  assert.equal(phone.confirmed, BILL.package);
});

test('the button appears when money is released, and goes when it is paid', async () => {
  const answers = { ...ANSWERS, 'GET /v1/payout': payout({ can_withdraw: false }) };
  const page = launch({}, answers);
  await page.onShow();
  await page.onShake();
  await page.onOpen();
  await page.wait();
  assert.equal(page.data.canWithdraw, false);
  answers['GET /v1/payout'] = payout({ can_withdraw: true });
  await page.wait();
  assert.equal(page.data.canWithdraw, true);
  await page.onWithdraw();
  answers['GET /v1/payout'] = payout({ can_withdraw: false });
  await page.wait();
  assert.equal(page.data.canWithdraw, false);
});

test('the money is read no sooner than nodes ask', async () => {
  const page = launch({}, { ...ANSWERS, 'GET /v1/payout': { ...payout({}), refresh_after_ms: 600000 } });
  await page.onShow();
  assert.ok((await page.wait()) >= 600000);
});

test('a page that is hidden during a read stops reading', async () => {
  const page = launch({});
  await page.onShow();
  const read = page.wait();
  page.onHide();
  await read;
  assert.equal(page.timers.size, 0);
});

test('a cluster that pays nobody is asked once', async () => {
  const page = launch({}, { ...ANSWERS, 'GET /v1/payout': { enabled: false, purses: [] } });
  await page.onShow();
  assert.equal(page.timers.size, 0);
});
