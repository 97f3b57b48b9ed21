// A page of a WeChat mini program that logs in, shakes, opens and withdraws. Set the two addresses below.

/* global Page, wx */

import { Client, Refusal, connectAt, phaseAt } from '../hongbao.js';

/** @import { Options, Payout, WeChat } from '../hongbao.js' */

/** The mini program must also be allowed to call the event's `addresses`. It skips those that WeChat refuses. */
const EDGE = 'https://edge.example';
const LOGIN = 'https://login.example/wx-login';
const LOGIN_TIMEOUT_MS = 10000;
/** Longer timers overflow, and fire at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;
/** Bounds of the pause between two reads of the user's money. Finance can release it at any time. */
const MONEY_PAUSE_FIRST_MS = 5000;
const MONEY_PAUSE_MAX_MS = 120000;
const STORE = 'hongbao';

const PHASES = { running: '红包来了，快摇！', between_slots: '下一轮还未开始', paused: '活动暂停中', over: '活动已结束', not_announced: '敬请期待' };
const WITHDRAWALS = {
  shown: '请留意微信的到账通知',
  requested: '已申请提现',
  slow: '正在处理，请稍后再试',
  cancelled: '你还没有确认收款',
  failed: '未能打开收款页面，请重试',
  cannot_confirm: '请升级微信后再提现',
};

/** @type {Options['request']} */
const request = ({ method, url, headers, body, timeoutMs, abandoned }) => new Promise((resolve) => {
  let isDone = false;
  const task = wx.request({
    method,
    url,
    header: headers,
    data: body,
    dataType: 'text',
    timeout: timeoutMs,
    success: ({ statusCode, header, data }) => resolve({ status: statusCode, headers: header, body: String(data) }),
    fail: () => resolve(null),
    complete: () => (isDone = true),
  });
  // WeChat allows ten requests at a time.
  if (abandoned) abandoned.then(() => isDone || task.abort());
});

/** @type {WeChat} */
const wechat = {
  canConfirm: () => wx.canIUse('requestMerchantTransfer'),
  confirm: (confirmation) => new Promise((resolve) => {
    wx.requestMerchantTransfer({
      ...confirmation,
      success: () => resolve('shown'),
      fail: ({ errMsg }) => resolve(errMsg.includes('cancel') ? 'cancelled' : 'failed'),
    });
  }),
};

const client = new Client({
  edges: [EDGE],
  request,
  saved: wx.getStorageSync(STORE) || undefined,
  save: (state) => wx.setStorageSync(STORE, state),
});

/** @type {ReturnType<typeof setTimeout> | undefined} */
let connectTimer;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let moneyTimer;
/** @type {Payout | undefined} */
let payout;
let isHidden = false;

/** @param {ReturnType<typeof setTimeout> | undefined} timer */
function cancel(timer) {
  if (timer !== undefined) clearTimeout(timer);
}

/**
 * Makes a call, and repeats it after a login if the session is missing or has expired.
 * @template T
 * @param {() => Promise<T>} call
 */
async function withSession(call) {
  try {
    return await call();
  } catch (error) {
    if (!(error instanceof Refusal && error.needsLogin)) throw error;
  }
  const { code } = await new Promise((success, fail) => wx.login({ success, fail }));
  const body = JSON.stringify({ code });
  const answer = await request({ method: 'POST', url: LOGIN, headers: {}, body, timeoutMs: LOGIN_TIMEOUT_MS });
  if (!answer || answer.status !== 200) throw new Error('登录失败，请重试');
  client.logIn(JSON.parse(answer.body).token);
  return call();
}

Page({
  data: { title: '', message: '', isBusy: false, hasPacket: false, canWithdraw: false },

  /**
   * Runs one step at a time, and shows the sentence that it returns.
   * @param {() => Promise<string>} step
   */
  async run(step) {
    if (this.data.isBusy) return;
    this.setData({ isBusy: true });
    const message = await withSession(step).catch((error) => error.message || error.errMsg);
    this.setData({ message, isBusy: false, hasPacket: Boolean(client.state.ticket) });
  },

  async readMoney() {
    payout = await client.payout();
    this.setData({ canWithdraw: payout.purses.some((purse) => purse.can_withdraw || purse.confirmation) });
  },

  /** Reads the user's money at growing intervals, so that the button appears once there is something to withdraw. */
  watchMoney(pauseMs = MONEY_PAUSE_FIRST_MS) {
    cancel(moneyTimer);
    if (isHidden || (payout && !payout.enabled)) return;
    const askedMs = (payout && payout.refresh_after_ms) || 0;
    // The pause varies, so that the winners of one second do not return as one.
    const waitMs = Math.max(pauseMs, askedMs) * (1 + Math.random());
    moneyTimer = setTimeout(async () => {
      await withSession(() => this.readMoney()).catch(() => {});
      this.watchMoney(Math.min(2 * pauseMs, MONEY_PAUSE_MAX_MS));
    }, waitMs);
  },

  async onShow() {
    isHidden = false;
    await this.run(async () => {
      const event = await client.event();
      this.setData({ title: event.brand.title || event.name || '' });
      const { name, until } = phaseAt(event, client.now());
      const connectInMs = name === 'between_slots' && until ? connectAt(until) - client.now() : 0;
      cancel(connectTimer);
      if (connectInMs > 0 && connectInMs < TIMER_MAX_MS) {
        connectTimer = setTimeout(() => withSession(() => client.connect()).catch(() => {}), connectInMs);
      }
      // The next visit tries again.
      if (name !== 'running') await client.recover().catch(() => {});
      await this.readMoney();
      return PHASES[name];
    });
    this.watchMoney();
  },

  onHide() {
    isHidden = true;
    cancel(moneyTimer);
  },

  onUnload() {
    this.onHide();
    cancel(connectTimer);
  },

  async onShake() {
    await this.run(async () => {
      const shaken = await client.shake();
      if (shaken.outcome === 'packet') return `${shaken.sponsor} 送你一个红包`;
      if (shaken.outcome === 'closed') return PHASES[shaken.reason || 'not_announced'];
      return shaken.limit ? '你的红包已领满' : '这次没有摇到，再摇一次！';
    });
  },

  async onOpen() {
    await this.run(async () => `¥${((await client.open()).amount_fen / 100).toFixed(2)}`);
    this.watchMoney();
  },

  async onWithdraw() {
    await this.run(async () => WITHDRAWALS[await client.withdraw(wechat)]);
    this.watchMoney();
  },
});
