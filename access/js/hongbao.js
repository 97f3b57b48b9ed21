// The client of hongbao's API for apps. hongbao.d.ts documents what it exports.
//
// Invariants: a ticket is saved before the caller hears of it, and stays until an open has a final answer. No shake is
// sent before the time that nodes ask for. No WeChat bill is made unless the app can confirm it. No answer changes whose
// session it is.
//
// Except in `fetchRequest`, it needs only ECMAScript 2019 and `setTimeout`, so it also runs in a mini program.

/** @import * as Api from './hongbao.js' */
/** @typedef {{ json: any, headers: Record<string, string> }} Answer */
/** @typedef {{ url: string, level: number, levelAt: number }} Edge */

const EVENT = 'v1/event';
const SHAKE = 'v1/shake';
const OPEN = 'v1/open';
const PAYOUT = 'v1/payout';
const HEADERS_READ = ['date', 'cache-control', 'session-token', 'hongbao-level', 'hongbao-interval-ms', 'hongbao-begin-in-ms'];

const TIMEOUT_MS = 10000;
const RETRY_FIRST_MS = 1000;
const RETRY_MAX_MS = 10000;
/** Minimum time between two shakes: a moving phone would send dozens a second. */
const INTERVAL_MIN_MS = 500;
/** Time for which a node's level is obeyed. */
const LEVEL_VALID_MS = 1000;
/** Limits on waiting for a node that may hold a lost ticket: in time if it is busy, in attempts if it is silent. */
const LOST_WAIT_MAX_MS = 30000;
const LOST_ANSWERS_MAX = 3;
const ORDER_WITHIN_MS = 30000;
/** The window for connecting before a slot. Balancers commonly close a connection after an idle minute. */
const CONNECT_EARLIEST_MS = 55000;
const CONNECT_LATEST_MS = 5000;

const GROUPS = 128;
const GROUPS_CHANGE_EVERY_MS = 3600000;
/** First bytes of the tokens in which the user's number follows, and the characters that hold both. */
const NUMBERED_FORMATS = [2, 3, 4];
const NUMBERED_LENGTH = 12;
/** The places of a token's times, and their length, in bytes (base/ticket/src/token.rs). */
const TOKEN_TIMES = { iat: 17, exp: 25, length: 8 };
const CLAIM_UNIT_MS = 1000;
/** The layout of a countersignature, in bytes (base/ticket/src/countersign.rs). */
const COUNTERSIGNATURE = { session: 49, allowance: 4, mac: 16, formatWithAllowance: 4 };
/** Claims that differ between two logins of one user. */
const LOGIN_CLAIMS = ['iat', 'exp', 'nbf', 'jti', 'nonce', 'auth_time', 'sid', 'at_hash', 'allowance'];
const BASE64URL = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_';

/** @type {Api.Clock} */
const DEVICE_CLOCK = { now: Date.now, random: Math.random, sleep: (ms) => new Promise((wake) => setTimeout(wake, ms)) };

/** @implements {Api.Refusal} */
export class Refusal extends Error {
  /** @param {{ code: string, message: string, retryable?: boolean, retry_after_ms?: number }} error */
  constructor(error) {
    super(error.message);
    this.code = error.code;
    this.retryable = Boolean(error.retryable);
    this.retryAfterMs = error.retry_after_ms || 0;
    this.needsLogin = ['unauthorized', 'token_expired'].includes(error.code);
  }
}

/** @implements {Api.Client} */
export class Client {
  /** @param {Api.Options} options */
  constructor(options) {
    if (!Array.isArray(options.edges) || !options.edges.length) throw new TypeError('edges must list an address');
    const { token, userClaims, history, ticket, sponsor, page, kind } = options.saved || {};
    this.options = options;
    this.clock = options.clock || DEVICE_CLOCK;
    /** @type {Api.State} */
    this.state = { token, userClaims, history, ticket, sponsor, page, kind };
    this.resources = 0;
    this.edges = options.edges.map((url) => ({ url: url.replace(/\/?$/, '/'), level: 0, levelAt: 0 }));
    /** The edge that gets all calls until it fails. */
    this.edge = this.edges[Math.floor(this.clock.random() * this.edges.length)];
    /** @type {{ edge: Edge, since: number, answers: number } | undefined} The shake whose answer was lost. */
    this.lost = undefined;
    /** @type {number | undefined} The lead of the nodes' clock over the device's. */
    this.aheadMs = undefined;
    this.intervalMs = INTERVAL_MIN_MS;
    this.shakenAt = -Infinity;
    /** @type {Promise<Api.Shaken> | undefined} */
    this.shaking = undefined;
    this.hasHeldTicket = Boolean(ticket);
    this.payoutsAsked = 0;
    this.payoutTold = 0;
  }

  /** @param {string} text */
  logIn(text) {
    // The last user's session must not stand in for a token that cannot be sent.
    const token = fitsHeader(text.trim()) ? originalOf(text.trim()) : undefined;
    if (token === originalOf(this.state.token || '')) return;
    if (token && this.userOf(token) === 'same') this.update({ token, userClaims: this.userClaims() });
    else this.update({ token, userClaims: undefined, history: undefined, ticket: undefined });
    this.hasHeldTicket = Boolean(this.state.ticket);
  }

  /** @type {Api.Client['userOf']} */
  userOf(text) {
    // A link can put one user's countersignature before another's token, so `logIn` drops it.
    const token = originalOf(text.trim());
    const last = this.state.token || '';
    if (!fitsHeader(text.trim()) || !namesUser(token)) return 'nobody';
    if (!namesUser(last)) return 'first';
    const hasNumbers = numberOf(token) && numberOf(last);
    const isSame = hasNumbers ? numberOf(token) === numberOf(last) : agree(claimsOf(token), claimsOf(last), this.userClaims());
    return isSame ? 'same' : 'other';
  }

  /** Returns the claims by which the cluster knows this user, once a node has countersigned one of the user's tokens. */
  userClaims() {
    return userClaimsOf(this.state.token || '') || this.state.userClaims;
  }

  issuedAt() {
    return tokenTimeOf(this.state.token || '', 'iat');
  }

  expiresAt() {
    return tokenTimeOf(this.state.token || '', 'exp');
  }

  now() {
    return this.clock.now() + (this.aheadMs || 0);
  }

  async event() {
    return (await this.askEach(EVENT)).json;
  }

  /** @type {Api.Client['shake']} */
  async shake(onRetry) {
    const { ticket, sponsor, page, kind } = this.state;
    if (ticket) return { outcome: 'packet', sponsor, page, kind };
    try {
      this.shaking = this.shaking || this.shakeUntilAnswered(onRetry);
      return await this.shaking;
    } finally {
      this.shaking = undefined;
    }
  }

  restMs() {
    return Math.max(0, this.intervalMs - this.since(this.shakenAt));
  }

  /** @type {Api.Client['open']} */
  async open(onRetry, { channel, first } = {}) {
    const { ticket } = this.state;
    if (!ticket) throw new Error('there is no packet to open: shake first');
    const answer = await this.retry(() => this.send(this.edge, OPEN, { ticket, channel, first }), onRetry);
    const isFinal = !(answer instanceof Refusal && answer.needsLogin);
    if (isFinal && this.state.ticket === ticket) this.update({ ticket: undefined });
    return served(answer).json;
  }

  /** @type {Api.Client['packets']} */
  async packets({ after, events } = {}) {
    const query = [after && `after=${encodeURIComponent(after)}`, events && `events=${events}`].filter(Boolean).join('&');
    const { json } = await this.askEach(query ? `v1/packets?${query}` : 'v1/packets');
    // Once this client has held a ticket, the list may be older than that ticket's open.
    if (json.won && !this.hasHeldTicket && !this.shaking) this.hold(json.won);
    return json;
  }

  /** @type {Api.Client['look']} */
  async look(ids) {
    /** @type {Api.PacketList} Nodes up to version 0.3.0 answer with a list. */
    const list = (await this.askEach(`v1/packets?ids=${ids.map(encodeURIComponent).join()}`)).json;
    return list.packets.filter((packet) => ids.includes(packet.packet_id));
  }

  async connect() {
    await this.look([]);
  }

  payout() {
    return this.tellPayout(this.askEach(PAYOUT));
  }

  /** @type {Api.Client['withdraw']} */
  async withdraw(wechat, onRetry) {
    /** @param {object} [body] */
    const call = (body) => this.tellPayout(this.retry(() => this.send(this.edge, PAYOUT, body), onRetry));
    let payout = await call();
    // A bill that nobody confirms holds the money until it expires.
    if (payout.needs_withdrawal && !(wechat && (await wechat.canConfirm()))) return 'cannot_confirm';
    if (!confirmationOf(payout)) payout = await call({});
    if (!payout.needs_withdrawal || !wechat) return 'requested';
    const deadline = this.clock.now() + ORDER_WITHIN_MS;
    while (!confirmationOf(payout) && payout.purses.some((purse) => purse.status === 'on_its_way')) {
      if (this.clock.now() > deadline) return 'slow';
      await this.clock.sleep(payout.refresh_after_ms || RETRY_FIRST_MS);
      payout = await call();
    }
    const confirmation = confirmationOf(payout);
    if (!confirmation) return 'requested';
    const dialogue = await wechat.confirm(confirmation);
    // This makes a payer ask WeChat Pay at once. It is not retried, since a late one could order a further bill.
    if (dialogue === 'shown') await this.send(this.edge, PAYOUT, {});
    return dialogue;
  }

  async manifest() {
    const { json, headers } = await this.askEach('v1/resources/manifest');
    return { manifest: json, beginInMs: Number(headers['hongbao-begin-in-ms']) || 0 };
  }

  /** @type {Api.Client['countVisit']} */
  countVisit(channel) {
    return this.count('v1/visit', { channel });
  }

  /** @type {Api.Client['countClick']} */
  countClick(channel, sponsor) {
    return this.count('v1/click', { channel, sponsor });
  }

  /** Sends a count. It bypasses `send`, so that its answer changes neither the edge nor the pace of shakes. */
  async count(/** @type {string} */ path, /** @type {object} */ fields) {
    const url = this.edge.url + path;
    const body = JSON.stringify(fields);
    try {
      await this.options.request({ method: 'POST', url, headers: {}, body, timeoutMs: TIMEOUT_MS, keepalive: true });
    } catch {
      // A lost count must not stop the app.
    }
  }

  /** @param {Api.State} changes */
  update(changes) {
    this.state = { ...this.state, ...changes };
    if (this.options.save) this.options.save(this.state);
  }

  /** @param {Api.State} won */
  hold({ ticket, history, sponsor, page, kind }) {
    this.hasHeldTicket = true;
    this.update({ ticket, history, sponsor, page, kind });
  }

  /**
   * Passes the user's money to `onPayout`, unless a later call has overtaken this one.
   * @param {Promise<Answer | Refusal>} call
   * @returns {Promise<Api.Payout>}
   */
  async tellPayout(call) {
    const number = ++this.payoutsAsked;
    const { json } = served(await call);
    this.payoutTold = Math.max(this.payoutTold, number);
    if (number === this.payoutTold && this.options.onPayout) this.options.onPayout(json);
    return json;
  }

  /** @type {Api.Client['shake']} */
  async shakeUntilAnswered(onRetry) {
    const restMs = this.restMs();
    if (restMs > 0) await this.clock.sleep(restMs);
    for (let edgesLeft = this.edges.length - 1; ; ) {
      const { json } = served(await this.retry(() => this.sendShake(), onRetry));
      // A node throttles before it looks for a lost ticket.
      if (json.outcome === 'throttled') {
        await this.clock.sleep(json.retry_after_ms);
        continue;
      }
      this.lost = undefined;
      this.shakenAt = this.clock.now();
      if (json.outcome === 'packet') this.hold(json);
      const cannotIssue = json.outcome === 'closed' && !json.reason;
      if (!cannotIssue || edgesLeft === 0) return json;
      edgesLeft -= 1;
      this.leave(this.edge);
    }
  }

  /** Sends one shake. After a lost answer it asks the same node, because no other can resend that ticket. */
  async sendShake() {
    const isAwaited = this.lost && this.lost.answers < LOST_ANSWERS_MAX && this.since(this.lost.since) < LOST_WAIT_MAX_MS;
    const attempt = (isAwaited && this.lost) || { edge: this.edge, since: this.clock.now(), answers: 0 };
    this.edge = attempt.edge;
    const answer = await this.send(attempt.edge, SHAKE, { history: this.state.history, resources: this.resources });
    if (answer instanceof Refusal && answer.code === 'no_answer') this.lost = { ...attempt, answers: attempt.answers + 1 };
    return answer;
  }

  /**
   * Repeats a call until its outcome is certain. The pauses grow, and vary so that a crowd does not return as one.
   * @param {() => Promise<Answer | Refusal>} call
   * @param {Api.OnRetry} [onRetry]
   */
  async retry(call, onRetry) {
    for (let pauseMs = RETRY_FIRST_MS; ; pauseMs = Math.min(pauseMs * 2, RETRY_MAX_MS)) {
      const answer = await call();
      if (!(answer instanceof Refusal && answer.retryable)) return answer;
      const waitMs = Math.max(pauseMs, answer.retryAfterMs) * (1 + this.clock.random());
      if (onRetry) onRetry(waitMs);
      await this.clock.sleep(waitMs);
    }
  }

  /**
   * Reads a path from the first edge that serves it.
   * @param {string} path
   */
  async askEach(path) {
    for (let edgesLeft = this.edges.length - 1; ; edgesLeft -= 1) {
      const answer = await this.send(this.edge, path);
      if (!(answer instanceof Refusal && answer.retryable) || edgesLeft === 0) return served(answer);
    }
  }

  /**
   * Sends one request, unless the node has said that it would refuse it. A failure that can be retried moves later
   * calls to the next edge.
   * @param {Edge} edge
   * @param {string} path
   * @param {object} [body]
   * @returns {Promise<Answer | Refusal>}
   */
  async send(edge, path, body) {
    const token = path === EVENT ? undefined : this.state.token;
    if (!token && path !== EVENT) return new Refusal({ code: 'unauthorized', message: 'Log in first.' });
    if (token && this.since(edge.levelAt) < LEVEL_VALID_MS && priority(path, token, this.now()) < edge.level) {
      this.leave(edge);
      return new Refusal({ code: 'overloaded', message: 'The node is busy.', retryable: true });
    }
    const response = await this.options.request({
      method: body ? 'POST' : 'GET',
      url: edge.url + path,
      headers: token ? { authorization: `Bearer ${token}` } : {},
      body: body && JSON.stringify(body),
      timeoutMs: TIMEOUT_MS,
    });
    const answer = response && answerOf(response);
    if (answer) this.noteHeaders(edge, answer.headers, token, Boolean(body));
    if (answer && !answer.json.error) return answer;
    const refusal = new Refusal(answer ? answer.json.error : { code: 'no_answer', message: 'No node answered.', retryable: true });
    if (refusal.retryable) this.leave(edge);
    return refusal;
  }

  /**
   * @param {Edge} edge
   * @param {Record<string, string>} headers
   * @param {string | undefined} token The request's token. An answer to a request without one may come from a cache.
   * @param {boolean} isPost
   */
  noteHeaders(edge, headers, token, isPost) {
    // A date is always somewhat old, so the highest lead is the best, unless the device's clock was set since.
    const aheadMs = Date.parse(headers.date) - this.clock.now();
    const bestMs = this.aheadMs === undefined ? -Infinity : this.aheadMs;
    if (aheadMs > bestMs || aheadMs < bestMs - TIMEOUT_MS) this.aheadMs = aheadMs;
    if (!token) return;
    this.intervalMs = Math.max(INTERVAL_MIN_MS, Number(headers['hongbao-interval-ms']) || 0);
    edge.level = Number(headers['hongbao-level']) || 0;
    edge.levelAt = this.clock.now();
    // A cache may have kept another user's answer, and the user may have logged in again meanwhile.
    const told = headers['session-token'];
    const isFresh = isPost || /no-store/.test(headers['cache-control']);
    if (told && isFresh && originalOf(told) === originalOf(this.state.token || '')) this.update({ token: told });
  }

  /** @param {Edge} edge */
  leave(edge) {
    if (this.edge === edge) this.edge = this.edges[(this.edges.indexOf(edge) + 1) % this.edges.length];
  }

  /**
   * Returns the time since a moment. A clock that was set back must not cause a long wait.
   * @param {number} moment
   */
  since(moment) {
    return Math.abs(this.clock.now() - moment);
  }
}

/** @type {typeof Api.fetchRequest} */
export async function fetchRequest({ url, timeoutMs, ...request }) {
  const controller = new AbortController();
  const timeout = setTimeout(() => controller.abort(), timeoutMs);
  // An answer from the browser's cache would open no connection, and have an old date.
  const response = await fetch(url, { ...request, cache: 'no-cache', signal: controller.signal }).catch(() => null);
  const body = response && (await response.text().catch(() => null));
  clearTimeout(timeout);
  if (!response || body === null) return null;
  /** @type {Record<string, string>} */
  const headers = {};
  for (const name of HEADERS_READ) headers[name] = response.headers.get(name) || '';
  return { status: response.status, headers, body };
}

/** @type {typeof Api.phaseAt} */
export function phaseAt({ state, slots }, now) {
  if (state === 'not_announced' || state === 'over') return { name: state };
  const slot = slots.findIndex((one) => now < Date.parse(one.end_at));
  if (slot === -1) return { name: 'over' };
  if (state === 'paused') return { name: state, slot };
  const start = Date.parse(slots[slot].start_at);
  if (now < start) return { name: 'between_slots', slot, until: start };
  return { name: 'running', slot, until: Date.parse(slots[slot].end_at) };
}

/** @type {typeof Api.connectAt} */
export function connectAt(start) {
  return start - CONNECT_LATEST_MS - Math.random() * (CONNECT_EARLIEST_MS - CONNECT_LATEST_MS);
}

/**
 * Mirrors access/client/src/priority.rs.
 * @type {typeof Api.priority}
 */
export function priority(path, token, now) {
  const lowest = { [SHAKE]: GROUPS, [OPEN]: 2 * GROUPS }[path] || 0;
  const user = numberOf(token);
  // Safari 13 has no BigInt.
  if (!user || typeof BigInt === 'undefined') return lowest + GROUPS - 1;
  const hour = BigInt(Math.floor(now / GROUPS_CHANGE_EVERY_MS));
  return lowest + Number(splitMix(BigInt(user) ^ splitMix(hour)) % BigInt(GROUPS));
}

/** @param {bigint} value */
function splitMix(value) {
  const first = BigInt.asUintN(64, (value ^ (value >> BigInt(30))) * BigInt('0xbf58476d1ce4e5b9'));
  const second = BigInt.asUintN(64, (first ^ (first >> BigInt(27))) * BigInt('0x94d049bb133111eb'));
  return second ^ (second >> BigInt(31));
}

/**
 * Parses a response. Returns undefined if it is garbled or a proxy's own error, which may be JSON too.
 * @param {Api.HttpResponse} response
 * @returns {Answer | undefined}
 */
function answerOf(response) {
  if (typeof response.body !== 'string') throw new TypeError('the request function must return the body as text');
  const json = parse(JSON.parse, response.body);
  const isOurs = json && (json.error ? typeof json.error.retryable === 'boolean' : response.status === 200);
  if (!isOurs) return undefined;
  /** @type {Record<string, string>} */
  const headers = {};
  for (const [name, value] of Object.entries(response.headers)) headers[name.toLowerCase()] = value;
  return { json, headers };
}

/** @param {Answer | Refusal} answer */
function served(answer) {
  if (answer instanceof Refusal) throw answer;
  return answer;
}

/** @param {Api.Payout} payout */
function confirmationOf(payout) {
  return payout.purses.map((purse) => purse.confirmation).find(Boolean);
}

/** Returns what `parser` makes of a text, or undefined if the text is malformed. */
function parse(/** @type {(text: string) => any} */ parser, /** @type {string} */ text) {
  try {
    return parser(text);
  } catch {
    return undefined;
  }
}

/**
 * Decodes base64url to bytes. Mini programs have no `atob`.
 * @param {string} text
 */
function bytesOf(text) {
  const digits = [...text].map((character) => BASE64URL.indexOf(character)).filter((digit) => digit >= 0);
  const bits = digits.map((digit) => digit.toString(2).padStart(6, '0')).join('');
  return (bits.match(/.{8}/g) || []).map((byte) => parseInt(byte, 2));
}

/**
 * Returns the user's number in hexadecimal, if the token begins with it: hongbao's own and countersigned ones do.
 * @param {string} token
 */
function numberOf(token) {
  // A number with claims behind it would match one user by the first, and another by the second.
  if (token.split('~')[0].includes('.')) return undefined;
  const [format, ...number] = bytesOf(token.slice(0, NUMBERED_LENGTH));
  if (!NUMBERED_FORMATS.includes(format) || !number.length) return undefined;
  return `0x${number.map(hexOf).join('')}`;
}

/** Writes a big-endian number in decimal. Safari 13 has no BigInt. */
function decimalOf(/** @type {number[]} */ bytes) {
  const digits = [0];
  for (let carry of bytes) {
    for (let place = 0; place < digits.length || carry > 0; place += 1) {
      carry += 256 * (digits[place] || 0);
      digits[place] = carry % 10;
      carry = Math.floor(carry / 10);
    }
  }
  return digits.reverse().join('');
}

const hexOf = (/** @type {number} */ byte) => byte.toString(16).padStart(2, '0');
/** Decodes UTF-8. Mini programs have no `TextDecoder`. */
const textOf = (/** @type {number[]} */ bytes) => parse(decodeURIComponent, bytes.map((byte) => `%${hexOf(byte)}`).join('')) || '';
/** Returns a token without its countersignature. */
const originalOf = (/** @type {string} */ token) => token.slice(token.lastIndexOf('~') + 1);
const fitsHeader = (/** @type {string} */ token) => /^[!-~]+$/.test(token);
const namesUser = (/** @type {string} */ token) => Boolean(numberOf(token) || claimsOf(token));

/**
 * Returns the claims of a JSON Web Token. Numbers become strings, because long ids would lose digits.
 * @param {string} token
 * @returns {Record<string, unknown> | undefined}
 */
function claimsOf(token) {
  /** @type {string} */
  const json = textOf(bytesOf(originalOf(token).split('.')[1] || ''));
  return parse(JSON.parse, json.replace(/("(?:[^"\\]|\\.)*")|[-\d][-+.\deE]*/g, (number, string) => string || `"${number}"`));
}

/** Returns a token's start or end in milliseconds, if the token states it. */
function tokenTimeOf(/** @type {string} */ text, /** @type {'iat' | 'exp'} */ claim) {
  const token = originalOf(text);
  if (!numberOf(token)) return Number((claimsOf(token) || {})[claim]) * CLAIM_UNIT_MS || undefined;
  const bytes = bytesOf(token).slice(TOKEN_TIMES[claim], TOKEN_TIMES[claim] + TOKEN_TIMES.length);
  return bytes.length === TOKEN_TIMES.length ? Number(decimalOf(bytes)) : undefined;
}

/**
 * Returns the claims that hold the id which a node has countersigned, with or without its issuer's prefix.
 * @param {string} token
 */
function userClaimsOf(token) {
  const claims = claimsOf(token);
  if (!claims || token === originalOf(token)) return undefined;
  const { session, allowance, mac, formatWithAllowance } = COUNTERSIGNATURE;
  const bytes = bytesOf(token.split('~')[0]);
  const name = textOf(bytes.slice(bytes[0] === formatWithAllowance ? session + allowance : session, -mac));
  const id = name || decimalOf(bytesOf(token.slice(0, NUMBERED_LENGTH)).slice(1));
  const spellings = [id, id.replace(/^[a-z\d]+:/i, '')];
  const names = Object.keys(claims).filter((claim) => spellings.some((spelling) => spelling === claims[claim]));
  if (names.includes('sub')) return ['sub'];
  return names.length ? names : undefined;
}

/**
 * Returns true if two tokens name one user. Without `names` it goes by `sub`, or else by all that outlasts a login.
 * @param {Record<string, unknown> | undefined} one
 * @param {Record<string, unknown> | undefined} other
 * @param {string[]} [names]
 */
function agree(one, other, names) {
  if (!one || !other) return false;
  const lasting = Object.keys({ ...one, ...other }).filter((name) => !LOGIN_CLAIMS.includes(name));
  const compared = names || (lasting.includes('sub') ? ['sub'] : lasting);
  return ['iss', ...compared].every((name) => JSON.stringify(one[name]) === JSON.stringify(other[name]));
}
