// The types of hongbao.js. Answers keep the field names of the API; times are RFC 3339 in answers, and milliseconds
// since 1970 elsewhere. Money is integer fen. All text is plain: never show it as markup.

export interface HttpRequest {
  method: 'GET' | 'POST';
  url: string;
  headers: Record<string, string>;
  body?: string;
  timeoutMs: number;
  /** True if the request should outlive the page. A request function may ignore it. */
  keepalive?: boolean;
  /** Requests to one address should share a connection only if this number is the same. A request function may ignore it. */
  connection?: number;
  /** Resolves once the client no longer waits for the answer. A request function should then cancel the request. */
  abandoned?: Promise<void>;
}

export interface HttpResponse {
  status: number;
  /** Names may be in any case. */
  headers: Record<string, string>;
  body: string;
}

export interface Clock {
  now(): number;
  sleep(ms: number): Promise<void>;
  random(): number;
  /** Starts a timer that runs beside a request, and returns a function that cancels it. The default is `setTimeout`. */
  after?(ms: number, wake: () => void): () => void;
}

export interface Options {
  /** The shared address, or some nodes of each zone. After `event()`, they are the fallback for the event's addresses. */
  edges: string[];
  /** Sends one request. It must resolve to null if no answer came in time: a rejection counts as a bug, and is not retried. */
  request(request: HttpRequest): Promise<HttpResponse | null>;
  /** The last argument of `save`, from an earlier run. */
  saved?: State;
  /** Stores the state, so that a packet outlives a restart. */
  save?(state: State): void;
  /** Receives the user's money from every call that reads it, never out of order. */
  onPayout?(payout: Payout): void;
  /** A replacement for time and chance, in tests. */
  clock?: Clock;
}

/** The sponsor of a packet or a page, and how to show it. */
export interface Look {
  sponsor?: string;
  page?: string;
  kind?: 'logo' | 'picture' | 'video';
}

/** The ticket of a packet that is opened, and that a restore of the cluster could still lose. */
export interface KeptTicket {
  /** The packet's id. */
  id: string;
  ticket: string;
  /** The time of the open. */
  at: number;
  event?: string;
}

/** The tickets of somebody who has used the device before. They return when that user logs in again. */
export interface EarlierUser {
  user: { number?: string; claims?: Record<string, unknown> };
  kept: Look & Pick<State, 'history' | 'ticket' | 'opened'>;
}

/** The session, and the last packet. `ticket` is set until that packet is opened. */
export interface State extends Look {
  token?: string;
  /** The claims by which the cluster knows the user. The client learns them from a node. */
  userClaims?: string[];
  history?: string;
  ticket?: string;
  /** Up to 20, oldest first. */
  opened?: KeptTicket[];
  /** Up to 4, oldest first. */
  earlier?: EarlierUser[];
  /** A fraction that picks the user's own node among the addresses. */
  near?: number;
  /** The address that last served the user. */
  edge?: string;
}

/** An address at which phones shake and open. One without a zone leads to several nodes. */
export interface Address {
  url: string;
  zone?: string;
}

export interface Slot {
  id: string;
  start_at: string;
  end_at: string;
}

/** The brand's own words: on the big button, on a win, on a miss, and when the event is over. */
export interface BrandWords {
  button?: string;
  win?: string;
  miss?: string;
  end?: string;
}

/** The pool of an event whose terms are published. */
export interface Prizes {
  count: number;
  total_fen: number;
  /** The largest possible packet. */
  top_fen: number;
}

export interface PublicEvent {
  state: 'not_announced' | 'open' | 'paused' | 'over';
  id?: string;
  name?: string;
  timezone?: string;
  login_url?: string;
  /** The address that signs `wx.config`, if the cluster uses WeChat's JS-SDK. */
  wx_config_url?: string;
  addresses?: Address[];
  prizes?: Prizes;
  brand: {
    /** Without it, users shake. */
    game?: 'rain';
    title?: string;
    description?: string;
    logo_url?: string;
    banner_url?: string;
    background_url?: string;
    packet_url?: string;
    share_url?: string;
    words?: BrandWords;
    colours: { background?: string; packet?: string; accent?: string };
    /** A link is written `[text](https://…)`, or as a bare https address. */
    rules?: string;
    /** One or more lines, with links as in `rules`. */
    footer?: string;
    links: { sponsor: string; pages: string[]; url: string }[];
  };
  slots: Slot[];
  limits: { event?: number; sponsor?: number; slot?: number; day?: number; default_allowance?: number };
  terms: Partial<Record<'zh' | 'en', { heading: string; lines: string[] }[]>>;
}

export type ClosedReason = 'not_announced' | 'between_slots' | 'paused' | 'over';

export interface Phase {
  name: 'running' | ClosedReason;
  /** Index of the running or next slot. */
  slot?: number;
  /** End of the running slot, or start of the next one. */
  until?: number;
}

export type Limit = 'event' | 'allowance' | 'day' | 'slot';

export type Shaken = Look & (
  | { outcome: 'packet' }
  | { outcome: 'page' | 'nothing'; limit?: Limit }
  | { outcome: 'closed'; reason?: ClosedReason; next_slot_at?: string }
);

/** The facts by which the office counts an open. They do not change its outcome. */
export interface Attribution {
  /** The name of the link by which the user came. Nodes cut it to 40 characters. */
  channel?: string;
  /** True if the user has opened no packet in this event yet. */
  first?: boolean;
}

export interface OpenedPacket {
  packet_id: string;
  amount_fen: number;
}

export interface ListedPacket extends OpenedPacket {
  sponsor: string;
  opened_at: string;
  state: 'pending' | 'credited' | 'rejected';
  progress?: 'pending' | 'credited' | 'rejected' | 'sending' | 'paid' | 'lapsed';
  paid_fen?: number;
  event?: string;
}

/** The number of packets that the user can still win, and the limit that sets it. */
export interface Chances {
  left: number;
  limit: Limit;
}

export interface PacketList {
  packets: ListedPacket[];
  more: boolean;
  chances?: Chances;
  /** On the first page: the code by which support finds the user, like `7GNFD-88X6T-895M6`. */
  support_code?: string;
}

export interface Confirmation {
  mchId: string;
  appId: string;
  package: string;
}

export interface Purse {
  event: string;
  event_name?: string;
  build: string;
  owed_fen: number;
  sending_fen: number;
  paid_fen: number;
  lapsed_fen: number;
  deadline_at: string;
  status: string;
  can_withdraw: boolean;
  confirmation?: Confirmation;
}

export interface Payout {
  enabled: boolean;
  needs_withdrawal: boolean;
  minimum_fen?: number;
  refresh_after_ms?: number;
  purses: Purse[];
}

export interface Manifest {
  version: number;
  wifi_only: boolean;
  min_app_version?: string;
  files: { name: string; size_bytes: number; digest: string }[];
}

/** The end of WeChat's dialogue. `shown` does not mean that money has arrived: only `paid_fen` does. */
export type Dialogue = 'shown' | 'cancelled' | 'failed';

/** The app's access to WeChat's `requestMerchantTransfer`. */
export interface WeChat {
  canConfirm(): boolean | Promise<boolean>;
  confirm(confirmation: Confirmation): Promise<Dialogue>;
}

/** A callback before each retry. It may throw to give up; an unopened packet stays saved. */
export type OnRetry = (waitMs: number) => void;

/** An error of the API. A lost answer has the code `no_answer`. */
export class Refusal extends Error {
  /** Takes the `error` of an answer. */
  constructor(error: { code: string; message: string; retryable?: boolean; retry_after_ms?: number });
  code: string;
  retryable: boolean;
  retryAfterMs: number;
  /** True if the user must log in again. */
  needsLogin: boolean;
}

/** One user's client. Calls with `onRetry` retry until the outcome is certain; the others make one round of the edges. */
export class Client {
  constructor(options: Options);
  readonly state: Readonly<State>;
  /** The version of the resources that the app has downloaded; 0 for none. */
  resources: number;
  /** Takes a token from the login service. Another user's unopened packet is kept until that user logs in again. */
  logIn(token: string): void;
  /** Forgets the token. */
  logOut(): void;
  /** Returns the id of the user whom a token claims to be for, to show it; '' if it names nobody. */
  nameOf(token: string): string;
  /** Says whom a token claims to be for, beside the session's user; `first` if there is none. Ask before a link logs in an `other`. */
  userOf(token: string): 'same' | 'other' | 'first' | 'nobody';
  /** Returns the time at which the token was issued, if it states one. Compare it with `now()`. */
  issuedAt(): number | undefined;
  /** Returns the time at which the token expires, if it states one. */
  expiresAt(): number | undefined;
  /** Returns the nodes' time. Count down by it, because phones' clocks are often wrong. */
  now(): number;
  /** Returns the event's name, brand, timetable, limits and terms, and learns its addresses. It needs no token. */
  event(): Promise<PublicEvent>;
  /** Shakes as soon as the node allows it. While a packet is unopened, it returns that packet. */
  shake(onRetry?: OnRetry): Promise<Shaken>;
  /** Returns the time for which a shake would now wait before it is sent. */
  restMs(): number;
  /** Opens the packet that was won. */
  open(onRetry?: OnRetry, attribution?: Attribution): Promise<OpenedPacket>;
  /** Lists opened packets, newest first, and opens again what a restore has lost. If the node holds an unopened one, it sets `state.ticket`. */
  packets(query?: { after?: string; events?: 'all' }): Promise<PacketList>;
  /** Returns those of up to 20 opened packets that are settled. Use it after an open: it costs far less than a list. */
  look(ids: string[]): Promise<ListedPacket[]>;
  /** Checks the kept tickets, and opens again what a restore has lost. Without any, it sends nothing. Call it outside slots. */
  recover(): Promise<void>;
  /** Returns to the user's own node, opens a connection and checks the session. The node asks no other. */
  connect(): Promise<void>;
  payout(): Promise<Payout>;
  /** Asks for the payment. It makes no WeChat bill unless `wechat` can confirm it. After `slow`, call it again later. */
  withdraw(wechat?: WeChat, onRetry?: OnRetry): Promise<Dialogue | 'requested' | 'cannot_confirm' | 'slow'>;
  /** Returns the files to download, and how long to wait first. It does not verify the signature. */
  manifest(): Promise<{ manifest: Manifest; beginInMs: number }>;
  /** Counts a visit from a channel; '' is none. It needs no token, makes one attempt, and never fails. */
  countVisit(channel: string): Promise<void>;
  /** Counts a click on an entry of `brand.links`, in the same way. The request outlives the page. */
  countClick(channel: string, sponsor: string): Promise<void>;
}

/** Sends a request with `fetch`, in a browser or Node.js. */
export function fetchRequest(request: HttpRequest): Promise<HttpResponse | null>;
/** Returns what the event is doing at `now`. */
export function phaseAt(event: PublicEvent, now: number): Phase;
/** Picks a random moment before a slot's start. Call `connect` then, so that the crowd's handshakes are spread out. */
export function connectAt(start: number): number;
/** Returns the priority of a call, or its class's highest if the user's group is unknown. */
export function priority(path: string, token: string, now: number): number;
