// The client of hongbao's API for apps. hongbao.d.ts documents what it exports.
//
// Invariants: a ticket is saved before the caller hears of it, and stays until no restore can lose its open. No shake is
// sent before the time that nodes ask for, or beside another. No WeChat bill is made unless the app can confirm it. No
// answer changes whose session it is.
//
// The rules for choosing a node and for keeping tickets are those of the Rust client, in route.rs and kept.rs.
//
// Except in `fetchRequest`, it needs only ECMAScript 2019 and timers, so it also runs in a mini program.

/** @import * as Api from './hongbao.js' */
/** @typedef {{ json: any, headers: Record<string, string> }} Answer */
/** @typedef {{ url: string, zone?: string, connection: number, level: number, levelAt: number, avoidedAt: number }} Edge */
/** @typedef {{ path: string, body?: object }} Call */

const EVENT = 'v1/event';
const SHAKE = 'v1/shake';
const OPEN = 'v1/open';
const PAYOUT = 'v1/payout';
const LIST = 'v1/packets';
/** A look at no packet. It checks the session, and costs the cluster nothing. */
const CONNECT = 'v1/packets?ids=';
const HEADERS_READ = ['date', 'cache-control', 'session-token', 'hongbao-level', 'hongbao-interval-ms', 'hongbao-begin-in-ms'];

const TIMEOUT_MS = 10000;
const RETRY_FIRST_MS = 1000;
const RETRY_MAX_MS = 10000;
/** Minimum time between two shakes: a moving phone would send dozens a second. */
const INTERVAL_MIN_MS = 500;
/** Time for which a node's level is obeyed. */
const LEVEL_VALID_MS = 1000;
/** Waits after which a second request goes to another zone: the same open, a probe beside a shake, or the same read. */
const SECOND_AFTER_MS = { open: 300, shake: 1000, read: 2000 };
/** A node is silent if it has not answered this long after the second request was answered. */
const OVERTAKEN_BY_MS = 100;
/** Time for which a sign of overload holds second requests back. */
const OVERLOAD_FOR_MS = 5000;
/** Time for which a node that has failed is asked after all others. */
const AVOIDED_FOR_MS = 5000;
const ADDRESSES_PER_ROUND = 3;
/** Longest wait for a busy node that may hold a lost ticket. */
const LOST_WAIT_MAX_MS = 30000;
/** Packets on a page of a list, or in a look. */
const PAGE_SIZE = 20;
/** Limits on the tickets of opened packets, which a phone must store. */
const KEPT_TICKETS_MAX = 1000;
const KEPT_FOR_MS = 7 * 24 * 3600000;
/** Earlier users of a device whose tickets it keeps. */
const EARLIER_USERS_MAX = 4;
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
/** The place of a token's name, in bytes. It follows the allowance, if there is one. */
const TOKEN_NAME = { at: 105, allowance: 4, formatWithAllowance: 4 };
const CLAIM_UNIT_MS = 1000;
/** The layout of a countersignature, in bytes (base/ticket/src/countersign.rs). */
const COUNTERSIGNATURE = { session: 49, allowance: 4, mac: 16, formatWithAllowance: 4 };
/** Claims that differ between two logins of one user. */
const LOGIN_CLAIMS = ['iat', 'exp', 'nbf', 'jti', 'nonce', 'auth_time', 'sid', 'at_hash', 'allowance'];
/** The part of the state that is one user's. */
const NOBODYS = { userClaims: undefined, history: undefined, ticket: undefined, sponsor: undefined, page: undefined, kind: undefined, opened: undefined };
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

/** The addresses that a client knows, and the order in which it asks them. */
class Edges {
  /**
   * @param {string[]} urls
   * @param {number} near A fraction that picks the user's own node.
   * @param {Api.Clock} clock
   */
  constructor(urls, near, clock) {
    this.near = near;
    this.clock = clock;
    /** @type {Edge[]} The event's addresses, the user's own first. */
    this.listed = [];
    /** @type {Edge[]} */
    this.configured = [];
    this.configured = this.fromOwn(urls.map((url) => this.edgeAt(url)));
    this.description = '[]';
    this.overloadedAt = -Infinity;
  }

  /** @returns {Edge} */
  edgeAt(/** @type {string} */ address) {
    const url = address.replace(/\/?$/, '/');
    const known = [...this.listed, ...this.configured].find((edge) => edge.url === url);
    return known || { url, connection: 0, level: 0, levelAt: 0, avoidedAt: -Infinity };
  }

  /** @param {Edge[]} edges */
  fromOwn(edges) {
    const own = Math.floor(this.near * edges.length);
    return [...edges.slice(own), ...edges.slice(0, own)];
  }

  /**
   * Takes the event's addresses. Returns false if they are the known ones.
   * @param {Api.Address[]} addresses
   */
  learn(addresses) {
    if (JSON.stringify(addresses) === this.description) return false;
    this.description = JSON.stringify(addresses);
    const edges = this.fromOwn(addresses.map(({ url, zone }) => Object.assign(this.edgeAt(url), { zone })));
    // Each user has an order of their own, so that the users of a lost node spread over all others.
    this.listed = sortedBy(edges, (edge) => (edge === edges[0] ? -1 : this.clock.random()));
    return true;
  }

  /**
   * Returns the edges of a round: the user's, one of each other zone, and the configured ones. Failed ones come last.
   * @param {string} [stay] The address that last served the user.
   * @param {number} [pausedMs] The pause since the last round, through which its failures are remembered.
   */
  round(stay, pausedMs = 0) {
    const stayFirst = (/** @type {Edge[]} */ edges) => sortedBy(edges, (edge) => Number(edge.url !== stay));
    /** @type {Map<string | Edge, number>} */
    const turns = new Map();
    const listed = sortedBy(stayFirst(this.listed), (edge) => {
      const turn = turns.get(edge.zone || edge) || 0;
      turns.set(edge.zone || edge, turn + 1);
      return turn;
    });
    const all = stayFirst([...new Set([...listed, ...this.configured])]);
    const ranked = sortedBy(all, (edge) => Number(this.since(edge.avoidedAt) < AVOIDED_FOR_MS + pausedMs));
    let addresses = 0;
    return ranked.filter((edge) => this.configured.includes(edge) || ++addresses <= ADDRESSES_PER_ROUND);
  }

  /** @param {Edge} edge */
  avoid(edge) {
    edge.avoidedAt = this.clock.now();
  }

  overloadLeftMs() {
    return Math.max(0, OVERLOAD_FOR_MS - this.since(this.overloadedAt));
  }

  /**
   * Returns the time since a moment. A clock that was set back must not cause a long wait.
   * @param {number} moment
   */
  since(moment) {
    return Math.abs(this.clock.now() - moment);
  }
}

/** The requests and timers of one attempt, which end together. */
class Race {
  /** @param {Api.Clock} clock */
  constructor(clock) {
    this.clock = clock;
    this.isOver = false;
    /** @type {(() => void)[]} */
    this.cancels = [];
    /** @type {Promise<void>} */
    this.over = new Promise((resolve) => this.cancels.push(resolve));
  }

  /**
   * Waits, and never returns if the race ends meanwhile.
   * @param {number} ms
   * @returns {Promise<void>}
   */
  wait(ms) {
    return new Promise((wake) => this.cancels.push(this.clock.after ? this.clock.after(ms, wake) : startTimer(ms, wake)));
  }

  end() {
    this.isOver = true;
    for (const cancel of this.cancels) cancel();
  }
}

/** @implements {Api.Client} */
export class Client {
  /** @param {Api.Options} options */
  constructor(options) {
    if (!Array.isArray(options.edges) || !options.edges.length) throw new TypeError('edges must list an address');
    const { token, userClaims, history, ticket, sponsor, page, kind, opened, earlier, edge, near } = options.saved || {};
    this.options = options;
    this.clock = options.clock || DEVICE_CLOCK;
    this.edges = new Edges(options.edges, near === undefined ? this.clock.random() : near, this.clock);
    /** @type {Api.State} */
    this.state = { token, userClaims, history, ticket, sponsor, page, kind, opened, earlier, edge, near: this.edges.near };
    this.resources = 0;
    /** @type {{ edge: Edge, since: number } | undefined} The shake whose answer was lost. */
    this.lost = undefined;
    /** @type {Promise<unknown> | undefined} The decision whether to leave a node that was overtaken. */
    this.judging = undefined;
    /** @type {string | undefined} */
    this.eventId = undefined;
    /** The number of changes of user. An answer to an earlier user must not reach the state. */
    this.users = 0;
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
    if (token && this.userOf(token) === 'same') {
      this.update({ token, userClaims: this.userClaims() });
    } else {
      this.users += 1;
      const earlier = this.earlierUsers();
      const own = earlier.find(({ user }) => token && isTokenOf(token, user));
      const others = earlier.filter((one) => one !== own).slice(-EARLIER_USERS_MAX);
      this.update({ ...NOBODYS, ...(own && own.kept), token, earlier: others.length ? others : undefined });
    }
    this.hasHeldTicket = Boolean(this.state.ticket);
  }

  logOut() {
    this.logIn('');
  }

  /**
   * Returns the users whose tickets wait for them once the session changes. No token is kept.
   * @returns {Api.EarlierUser[]}
   */
  earlierUsers() {
    const { token = '', history, ticket, sponsor, page, kind, opened = [], earlier = [] } = this.state;
    if (!namesUser(token) || (!ticket && !opened.length)) return earlier;
    return [...earlier, { user: identityOf(token, this.userClaims()), kept: { history, ticket, sponsor, page, kind, opened } }];
  }

  /** @type {Api.Client['nameOf']} */
  nameOf(text) {
    const token = originalOf(text.trim());
    const claims = claimsOf(token);
    if (claims) return String([...(this.userClaims() || []), 'sub'].map((name) => claims[name]).find(Boolean) || '');
    if (!numberOf(token)) return '';
    const bytes = bytesOf(token);
    const name = textOf(bytes.slice(TOKEN_NAME.at + (bytes[0] === TOKEN_NAME.formatWithAllowance ? TOKEN_NAME.allowance : 0)));
    return name || decimalOf(bytesOf(token.slice(0, NUMBERED_LENGTH)).slice(1));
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
    const event = await this.read(EVENT);
    this.eventId = event.id;
    const hadAddresses = this.edges.listed.length > 0;
    if (this.edges.learn(event.addresses || [])) {
      // A new list spreads the users anew. The first one may name the node of the last run.
      const staysOn = !hadAddresses && this.edges.listed.some(({ url }) => url === this.state.edge);
      if (!staysOn) this.update({ edge: undefined });
    }
    return event;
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
    return Math.max(0, this.intervalMs - this.edges.since(this.shakenAt));
  }

  /** @type {Api.Client['open']} */
  async open(onRetry, { channel, first } = {}) {
    const { ticket } = this.state;
    if (!ticket) throw new Error('there is no packet to open: shake first');
    const answer = await this.retry({ path: OPEN, body: { ticket, channel, first } }, onRetry);
    const isHeld = this.state.ticket === ticket;
    if (answer instanceof Refusal) {
      if (isHeld && !answer.needsLogin) this.update({ ticket: undefined });
      throw answer;
    }
    const latest = { id: answer.json.packet_id, ticket, at: this.now(), event: this.eventId };
    if (isHeld) this.update({ ticket: undefined, opened: [...(this.state.opened || []), latest].slice(-KEPT_TICKETS_MAX) });
    return answer.json;
  }

  /** @type {Api.Client['packets']} */
  async packets({ after, events } = {}) {
    const path = listPath(after, events);
    const { users } = this;
    // An open that ends while the list is under way may be missing from it.
    const expected = after ? [] : this.keptTickets();
    let list = await this.read(path);
    const reopened = await this.reopen(await this.unlisted(list, expected, events));
    if (reopened.length) {
      list = await this.read(path);
      // These are of a past event, so every list would open them again.
      const past = await this.unlisted(list, reopened, events);
      this.forgetTickets((one) => past.includes(one));
    }
    this.forgetReleased(list.packets);
    // Once this client has held a ticket, the list may be older than that ticket's open.
    if (list.won && !this.hasHeldTicket && !this.shaking && users === this.users) this.hold(list.won);
    return list;
  }

  /** @type {Api.Client['look']} */
  async look(ids) {
    /** @type {Api.PacketList} */
    const list = await this.read(CONNECT + ids.map(encodeURIComponent).join());
    this.forgetReleased(list.packets);
    return list.packets;
  }

  async recover() {
    const expected = this.keptTickets();
    for (let first = 0; first < expected.length; first += PAGE_SIZE) {
      const some = expected.slice(first, first + PAGE_SIZE);
      const settled = await this.look(some.map(({ id }) => id));
      if (missingFrom(settled, some).length) {
        await this.packets();
        return;
      }
    }
  }

  async connect() {
    if (this.state.edge) this.update({ edge: undefined });
    await this.read(CONNECT);
  }

  payout() {
    return this.tellPayout(this.ask({ path: PAYOUT }));
  }

  /** @type {Api.Client['withdraw']} */
  async withdraw(wechat, onRetry) {
    /** @param {object} [body] */
    const call = (body) => this.tellPayout(this.retry({ path: PAYOUT, body }, onRetry));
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
    if (dialogue === 'shown') await this.send(this.currentEdge(), { path: PAYOUT, body: {} });
    return dialogue;
  }

  async manifest() {
    const { json, headers } = served(await this.ask({ path: 'v1/resources/manifest' }));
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
    const url = this.currentEdge().url + path;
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

  /** Returns the kept tickets, without those that are too old or of another event than the active one. */
  keptTickets() {
    const active = this.eventId;
    this.forgetTickets(({ at, event }) => Math.abs(this.now() - at) >= KEPT_FOR_MS || Boolean(event && active && event !== active));
    return this.state.opened || [];
  }

  /** @param {(opened: Api.KeptTicket) => boolean} isDone */
  forgetTickets(isDone) {
    const { opened = [] } = this.state;
    if (opened.some(isDone)) this.update({ opened: opened.filter((one) => !isDone(one)) });
  }

  /**
   * A release is logged outside the cluster before the books show it, so no restore loses that packet.
   * @param {Api.ListedPacket[]} packets
   */
  forgetReleased(packets) {
    const isDone = (/** @type {Api.ListedPacket} */ packet) => packet.paid_fen !== undefined || packet.state === 'rejected';
    this.forgetTickets(({ id }) => packets.some((packet) => packet.packet_id === id && isDone(packet)));
  }

  /**
   * Returns the tickets whose packets a list lacks. It reads on from the list's first page while some are missing.
   * @param {Api.PacketList} page
   * @param {Api.KeptTicket[]} tickets
   * @param {string | undefined} events
   */
  async unlisted(page, tickets, events) {
    let missing = missingFrom(page.packets, tickets);
    for (let read = PAGE_SIZE; missing.length && page.more && read < KEPT_TICKETS_MAX; read += PAGE_SIZE) {
      page = await this.read(listPath(page.packets[page.packets.length - 1].packet_id, events));
      this.forgetReleased(page.packets);
      missing = missingFrom(page.packets, missing);
    }
    return missing;
  }

  /**
   * Opens tickets again, and returns those that opened. After a failure that may pass, the next list tries again.
   * @param {Api.KeptTicket[]} lost
   */
  async reopen(lost) {
    const reopened = [];
    for (const one of lost) {
      // The user may have changed.
      if (!this.keptTickets().includes(one)) continue;
      const answer = await this.ask({ path: OPEN, body: { ticket: one.ticket } });
      if (!(answer instanceof Refusal)) reopened.push(one);
      else if (answer.retryable || answer.needsLogin) break;
      else this.forgetTickets((other) => other === one);
    }
    return reopened;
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
    // Behind a single name, a new connection may reach another node.
    for (let edgesLeft = Math.max(1, this.edges.round().length - 1); ; ) {
      const { users } = this;
      const body = { history: this.state.history, resources: this.resources };
      const { json } = served(await this.retry({ path: SHAKE, body }, onRetry));
      // A node throttles before it looks for a lost ticket.
      if (json.outcome === 'throttled') {
        await this.clock.sleep(json.retry_after_ms);
        continue;
      }
      this.lost = undefined;
      this.shakenAt = this.clock.now();
      if (users !== this.users) continue;
      if (json.outcome === 'packet') this.hold(json);
      const cannotIssue = json.outcome === 'closed' && !json.reason;
      if (!cannotIssue || edgesLeft === 0) return json;
      edgesLeft -= 1;
      const edge = this.edges.edgeAt(this.state.edge || '');
      this.edges.avoid(edge);
      edge.connection += 1;
    }
  }

  /**
   * Repeats rounds until a call's outcome is certain. The pauses grow, and vary so that a crowd does not return as one.
   * @param {Call} call
   * @param {Api.OnRetry} [onRetry]
   */
  async retry(call, onRetry) {
    for (let pauseMs = RETRY_FIRST_MS, waitMs = 0; ; pauseMs = Math.min(pauseMs * 2, RETRY_MAX_MS)) {
      const answer = await this.ask(call, waitMs);
      if (!(answer instanceof Refusal && answer.retryable)) return answer;
      waitMs = Math.max(pauseMs, answer.retryAfterMs) * (1 + this.clock.random());
      if (onRetry) onRetry(waitMs);
      await this.clock.sleep(waitMs);
    }
  }

  /** @param {string} path */
  async read(path) {
    return served(await this.ask({ path })).json;
  }

  currentEdge() {
    return this.edges.round(this.state.edge)[0];
  }

  /**
   * Makes one round: asks one edge after the other, without a pause, until the answer is final.
   * @param {Call} call
   * @returns {Promise<Answer | Refusal>}
   */
  async ask(call, pausedMs = 0) {
    if (this.judging) await this.judging;
    const isShake = call.path === SHAKE;
    if (this.lost && this.edges.since(this.lost.since) >= LOST_WAIT_MAX_MS) this.lost = undefined;
    // Only the node that has issued a lost ticket can send it again.
    const awaited = isShake && this.lost ? [this.lost.edge] : [];
    let edges = [...new Set([...awaited, ...this.edges.round(this.state.edge, pausedMs)])];
    // Behind a single name, a new connection may reach another node.
    let mayReconnect = isShake || edges.length === 1;
    for (let secondAfterMs = secondAfter(call); ; mayReconnect = false) {
      const [edge, ...others] = edges;
      const began = this.clock.now();
      const { answer, alive } = await this.race(edge, others, call, secondAfterMs);
      if (!answer) {
        // One call gives up one shake at most.
        secondAfterMs = undefined;
        edges = [...new Set([alive, ...others])];
        continue;
      }
      if (!(answer instanceof Refusal) || !answer.retryable) {
        if (isShake && this.lost && this.lost.edge !== edge) this.lost = undefined;
        return answer;
      }
      const isLost = answer.code === 'no_answer';
      // After a whole timeout the other zones have been tried too, and the user should hear of it.
      const hasTimedOut = this.edges.since(began) >= TIMEOUT_MS;
      if (isShake && isLost) this.lost = hasTimedOut && awaited.includes(edge) ? undefined : this.lost || { edge, since: began };
      edges = isLost && mayReconnect ? [edge, ...others] : others;
      if (hasTimedOut || (!isLost && this.waitsOut(answer, edge, call)) || !edges.length) return answer;
    }
  }

  /**
   * Returns true if a node's refusal ends the round. A crowd that tried every zone of a busy cluster would add to its
   * load, with a handshake at each.
   * @param {Refusal} refusal
   * @param {Edge} edge
   * @param {Call} call
   */
  waitsOut(refusal, edge, { path, body }) {
    if (!body) return path !== EVENT && this.edges.listed.length > 0;
    this.edges.avoid(edge);
    return refusal.code === 'overloaded' || (path === SHAKE && this.lost !== undefined && this.lost.edge === edge);
  }

  /**
   * Asks one edge, and if that takes long, another. A shake that is overtaken by its probe has no `answer`.
   * @param {Edge} edge
   * @param {Edge[]} others
   * @param {Call} call
   * @param {number | undefined} secondAfterMs
   * @returns {Promise<{ answer?: Answer | Refusal, alive: Edge }>}
   */
  async race(edge, others, call, secondAfterMs) {
    const race = new Race(this.clock);
    const isShake = call.path === SHAKE;
    const first = this.send(edge, call, race).then((answer) => ({ answer, alive: edge, connection: edge.connection, isFirst: true }));
    const seconds = secondAfterMs ? [this.sendSecond(edge, others, call, secondAfterMs, race)] : [];
    const winner = await Promise.race([first, ...seconds]);
    if (winner.isFirst) {
      race.end();
      if (isConclusive(winner.answer)) this.stayAt(edge, call);
      return winner;
    }
    // An election or a slow line delays both requests alike, and is no reason to leave a node.
    const judging = Promise.race([first, race.wait(OVERTAKEN_BY_MS)]).then((late) => {
      race.end();
      const stays = late && isConclusive(late.answer) ? late : undefined;
      if (!stays && winner.alive !== edge) this.edges.avoid(edge);
      if (!stays) winner.alive.connection = winner.connection;
      if (!stays && this.lost && this.lost.edge === edge) this.lost = undefined;
      this.stayAt((stays || winner).alive, call);
      return stays;
    });
    if (isShake) return (await judging) || { alive: winner.alive };
    this.judging = judging.finally(() => (this.judging = undefined));
    return winner;
  }

  /**
   * Waits, and then asks the other edges in turn, and last the same one over a new connection. Returns only with an answer
   * that counts.
   * @param {Edge} edge
   * @param {Edge[]} others
   * @param {Call} call
   * @param {number} afterMs
   * @param {Race} race
   * @returns {Promise<{ answer: Answer | Refusal, alive: Edge, connection: number, isFirst: boolean }>}
   */
  async sendSecond(edge, others, call, afterMs, race) {
    for (let waitMs = afterMs; waitMs > 0; waitMs = this.edges.overloadLeftMs()) await race.wait(waitMs);
    for (const other of [...others, edge]) {
      if (race.isOver || this.edges.overloadLeftMs() > 0) break;
      const connection = other.connection + Number(other === edge);
      const answer = await this.send(other, call.path === SHAKE ? { path: CONNECT } : call, race, connection);
      // A node that is too busy for a probe is alive, and may well take a shake.
      const isAlive = call.path === SHAKE && answer instanceof Refusal && answer.code === 'overloaded';
      if (isConclusive(answer) || isAlive) return { answer, alive: other, connection, isFirst: false };
    }
    return new Promise(() => {});
  }

  /**
   * @param {Edge} edge
   * @param {Call} call
   */
  stayAt({ url }, { path }) {
    // The description is read before the addresses are known.
    if (path !== EVENT && this.state.token && this.state.edge !== url) this.update({ edge: url });
  }

  /**
   * Sends one request, unless the node has said that it would refuse it.
   * @param {Edge} edge
   * @param {Call} call
   * @param {Race} [race]
   * @returns {Promise<Answer | Refusal>}
   */
  async send(edge, { path, body }, race, connection = edge.connection) {
    const token = path === EVENT ? undefined : this.state.token;
    if (!token && path !== EVENT) return new Refusal({ code: 'unauthorized', message: 'Log in first.' });
    if (token && this.edges.since(edge.levelAt) < LEVEL_VALID_MS && priority(path, token, this.now()) < edge.level) {
      return new Refusal({ code: 'overloaded', message: 'The node is busy.', retryable: true });
    }
    const response = await this.options.request({
      method: body ? 'POST' : 'GET',
      url: edge.url + path,
      headers: token ? { authorization: `Bearer ${token}` } : {},
      body: body && JSON.stringify(body),
      timeoutMs: TIMEOUT_MS,
      connection,
      abandoned: race && race.over,
    });
    const answer = response && answerOf(response);
    if (!answer) {
      if (!(race && race.isOver) && connection === edge.connection) {
        this.edges.avoid(edge);
        edge.connection += 1;
      }
      return new Refusal({ code: 'no_answer', message: 'No node answered.', retryable: true });
    }
    this.noteHeaders(edge, answer.headers, token, Boolean(body));
    const refusal = answer.json.error && new Refusal(answer.json.error);
    if (!refusal) edge.avoidedAt = -Infinity;
    if (token && (edge.level > 0 || (refusal && refusal.code === 'overloaded'))) this.edges.overloadedAt = this.clock.now();
    return refusal || answer;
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
}

/** @type {typeof Api.fetchRequest} */
export async function fetchRequest({ url, timeoutMs, connection = 0, abandoned, ...request }) {
  const controller = new AbortController();
  const timeout = setTimeout(() => controller.abort(), timeoutMs);
  if (abandoned) abandoned.then(() => controller.abort());
  // A description from the browser's cache would open no connection, and have an old date. Answers to a token are never
  // stored, and with 'no-cache' a browser would repeat the preflight of each.
  const cache = request.headers.authorization ? 'default' : 'no-cache';
  // Browsers keep requests without cookies on connections of their own. A page has no other way to get a second one.
  const credentials = connection % 2 ? 'omit' : 'same-origin';
  const response = await fetch(url, { ...request, cache, credentials, signal: controller.signal }).catch(() => null);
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

/** Returns true if asking again would not change the answer. */
function isConclusive(/** @type {Answer | Refusal} */ answer) {
  return !(answer instanceof Refusal && answer.retryable);
}

/** Returns the wait before a second request. A withdrawal has none: one that arrives late could order a further bill. */
function secondAfter(/** @type {Call} */ { path, body }) {
  return body ? { [OPEN]: SECOND_AFTER_MS.open, [SHAKE]: SECOND_AFTER_MS.shake }[path] : SECOND_AFTER_MS.read;
}

/** Calls `wake` after a time, and returns a function that cancels that. */
function startTimer(/** @type {number} */ ms, /** @type {() => void} */ wake) {
  const timer = setTimeout(wake, ms);
  return () => clearTimeout(timer);
}

/**
 * Sorts edges by a key, which is computed once for each, in order.
 * @param {Edge[]} edges
 * @param {(edge: Edge) => number} keyOf
 */
function sortedBy(edges, keyOf) {
  const keyed = edges.map((edge, place) => ({ edge, place, key: keyOf(edge) }));
  return keyed.sort((one, other) => one.key - other.key || one.place - other.place).map(({ edge }) => edge);
}

/**
 * @param {Api.ListedPacket[]} packets
 * @param {Api.KeptTicket[]} tickets
 */
function missingFrom(packets, tickets) {
  return tickets.filter(({ id }) => !packets.some((packet) => packet.packet_id === id));
}

/**
 * @param {string | undefined} after
 * @param {string | undefined} events
 */
function listPath(after, events) {
  const query = [after && `after=${encodeURIComponent(after)}`, events && `events=${events}`].filter(Boolean).join('&');
  return query ? `${LIST}?${query}` : LIST;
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
  return namingClaims({ ...one, ...other }, names).every((name) => JSON.stringify(one[name]) === JSON.stringify(other[name]));
}

/**
 * @param {Record<string, unknown>} claims
 * @param {string[]} [names]
 */
function namingClaims(claims, names) {
  const lasting = Object.keys(claims).filter((name) => !LOGIN_CLAIMS.includes(name));
  return ['iss', ...(names || (lasting.includes('sub') ? ['sub'] : lasting))];
}

/**
 * Returns what tells a token's user from others, and logs nobody in.
 * @param {string} token
 * @param {string[]} [names]
 * @returns {Api.EarlierUser['user']}
 */
function identityOf(token, names) {
  const all = claimsOf(token);
  const claims = all && namingClaims(all, names).reduce((picked, name) => ({ ...picked, [name]: all[name] }), {});
  return { number: numberOf(token), claims };
}

/**
 * @param {string} token
 * @param {Api.EarlierUser['user']} user
 */
function isTokenOf(token, { number, claims }) {
  return number && numberOf(token) ? number === numberOf(token) : agree(claimsOf(token), claims, Object.keys(claims || {}));
}
