// A simulated browser that runs the page's session.js, wechat.js, renewal.js and timetable.js, for tests under `node --test`.

import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createContext, runInContext } from 'node:vm';

export const SECOND = 1000;
export const MINUTE = 60 * SECOND;
export const LIFETIME = 30 * MINUTE;
export const ROUND = { start: Date.parse('2027-02-05T12:00:00Z'), end: Date.parse('2027-02-05T12:10:00Z') };
const SLOT = { start_at: new Date(ROUND.start).toISOString(), end_at: new Date(ROUND.end).toISOString() };
export const PAGE = 'https://packets.example/';
const LOGIN = 'https://login.example/login';
export const IN_WECHAT = { wx_config_url: 'https://login.example/wx-config' };
export const APP_ID = 'wx1';

const read = (path) => readFileSync(new URL(path, import.meta.url), 'utf8');
const BRIDGE = read('wechat.js');
const SDK = read('jweixin.js');
const MODULES = ['js/hongbao', ...['dom', 'session', 'wechat', 'renewal', 'timetable'].map((name) => `src/edge/page/${name}`)];
/** The modules as one script, much as the edge serves them. */
const SCRIPT = MODULES.map((name) => read(`../../access/${name}.js`)).join('').replace(/^import .*|^export /gm, '');

export const before = (minutes) => ROUND.start - minutes * MINUTE;

export function tokenFrom(issuedAt, sub = 'ada') {
  const claims = { sub, iat: issuedAt / SECOND, exp: (issuedAt + LIFETIME) / SECOND };
  return `e30.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.signature`;
}

/** A browser with one tab. Its storage and its clock outlast each page. */
export class Phone {
  now = before(25);
  stored = {};
  event = { state: 'open', name: 'Gala', brand: {}, login_url: LOGIN, slots: [SLOT] };
  userAgent = 'MicroMessenger';
  isIdle = true;
  isHidden = false;
  isLoginUp = true;
  isSdkUp = true;
  /** The ticket with which the login service signs. */
  ticket = 'local-jsapi-ticket';
  hasStorage = true;
  reloads = 0;
  /** The departures for the login service. */
  logins = [];
  /** The addresses of the scripts and signatures that the page asked for. */
  requests = [];

  constructor(changes = {}) {
    Object.assign(this, changes, { event: { ...this.event, ...changes.event } });
  }

  /** Loads the page, and follows it if it loads itself again. */
  open(address, form = '') {
    this.address = new URL(address);
    this.timers = [];
    this.next = undefined;
    this.page = createContext(this.globals(form));
    this.run('var self = globalThis, window = globalThis');
    this.run(BRIDGE);
    if (this.event.wx_config_url) this.page.WeixinJSBridge.enforce(APP_ID);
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
    const setItem = (key, text) => {
      if (!this.hasStorage) throw new Error('storage is off');
      if (key === 'hongbao') this.stored = JSON.parse(text);
    };
    return {
      URL,
      URLSearchParams,
      AbortController,
      TextEncoder,
      crypto: { subtle: { digest: async (_, bytes) => createHash('sha1').update(bytes).digest() } },
      Date: { now: () => this.now, parse: Date.parse },
      Math: Object.create(Math, { random: { value: () => 0.5 } }),
      location: Object.assign(this.address, { replace: go('replace'), assign: go('assign'), reload: () => (this.reloads += 1) }),
      history: { replaceState: (_state, _title, address) => (this.address.href = address) },
      localStorage: { getItem: () => JSON.stringify(this.stored), setItem },
      navigator: { userAgent: this.userAgent, onLine: true },
      document: {
        getElementById: () => ({ textContent: form }),
        createElement: () => ({ remove() {} }),
        head: { append: (script) => this.load(script) },
        documentElement: { append() {} },
        addEventListener() {},
        get hidden() {
          return phone.isHidden;
        },
      },
      fetch: async (url) => this.sign(url),
      setTimeout: (callback, ms, value) => this.timers.push({ callback: () => callback(value), at: this.now + ms }),
      clearTimeout() {},
      addEventListener() {},
      isIdle: () => this.isIdle,
    };
  }

  load(script) {
    this.requests.push(script.src);
    if (!this.isSdkUp) return script.onerror();
    this.run(SDK);
    return script.onload();
  }

  sign(request) {
    this.requests.push(request);
    if (!this.isLoginUp) throw new Error('no answer');
    const url = new URL(request).searchParams.get('url');
    const signature = createHash('sha1').update(`jsapi_ticket=${this.ticket}&noncestr=n&timestamp=1&url=${url}`).digest('hex');
    const body = JSON.stringify({ appId: APP_ID, timestamp: 1, nonceStr: 'n', signature });
    return { status: 200, headers: new Map(), text: async () => body };
  }

  /** Runs code on the page, and returns a copy of its result once every time limit has passed. */
  async settle(code) {
    const result = this.run(code);
    await this.waitUntil(this.now + MINUTE);
    return structuredClone(await result);
  }

  run(code) {
    return runInContext(code, this.page);
  }

  async waitUntil(moment) {
    while (this.now < moment) {
      await new Promise(setImmediate);
      this.now += SECOND;
      const due = this.timers.filter(({ at }) => at <= this.now);
      this.timers = this.timers.filter((timer) => !due.includes(timer));
      for (const { callback } of due) callback();
      await new Promise(setImmediate);
    }
  }
}
