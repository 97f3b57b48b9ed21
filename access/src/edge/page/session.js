// The user's session: the client, what outlives a reload, and the way to the login service and back.
//
// Invariants: no token stays in the address. Only the user changes the session to another user's, and it then changes
// in every tab. A login that fails never sends the user round in circles. The address keeps its query, by which
// marketing tells channels apart.

import { Client, Refusal, fetchRequest } from '../../../js/hongbao.js';
import { element, emit, fill, named, writeNotes } from './dom.js';

/** @import { Chances, Payout, PublicEvent, State } from '../../../js/hongbao.js' */
/** @typedef {{ version: number, files: { name: string, digest: string, size_bytes: number, type: string }[] }} Picked */
/** @typedef {{ loginAt?: number, loginQuery?: string, renewedFor?: number }} LoginTrip */

const STORE = 'hongbao';
/** The end of the path at which the edge takes a form with a token. */
const ENTRANCE = '/enter';
/** Time after a visit to the login service in which only the user starts another. */
const LOGIN_PAUSE_MS = 60000;
/** Time after leaving for the login service in which an arrival counts as the return from it. */
const LOGIN_TRIP_MAX_MS = 1800000;
/** Characters that are shown of a long id, such as WeChat's. */
const ID_SHOWN_MAX = 12;

export const isWeChat = /MicroMessenger/i.test(navigator.userAgent);

/**
 * The values that outlive a reload. `turn` counts the changes of user, by which a tab knows that it is out of date.
 * @type {State & LoginTrip & { picked?: Picked, offered?: string, turn?: number }}
 */
export const kept = stored() || {};

/** The query of this visit. A login service that ignores `return_to` sends the user back without it. */
const visitQuery = location.search || (isBackFromLogin() && kept.loginQuery) || '';
const visitParameters = new URLSearchParams(visitQuery);
export const channel = visitParameters.get('channel') || visitParameters.get('utm_source') || '';

/** @type {{ event?: PublicEvent, chances?: Chances, payout?: Payout }} The node's last answers. */
export const known = {};

export const session = { wasAccepted: false, isRefused: false, isLeaving: false };

export const client = new Client({
  // Written in full, so that the client recognises it among the event's addresses.
  edges: [new URL('.', location.href).href],
  request: fetchRequest,
  saved: kept,
  save: keep,
  onPayout(payout) {
    known.payout = payout;
    emit('payout');
  },
});

function stored() {
  try {
    return JSON.parse(localStorage.getItem(STORE) || 'null');
  } catch {
    return null; // Storage is switched off: a reload costs nothing but the session.
  }
}

/** Loads the page again if another tab has changed the user. Returns true if it has. */
function followOtherTabs() {
  const latest = stored();
  // This tab is ahead if its own change could not be stored.
  if (!latest || (latest.turn || 0) <= (kept.turn || 0)) return false;
  session.isLeaving = true;
  element('main').hidden = true;
  location.reload();
  return true;
}

/**
 * Stores what has changed, over what other tabs have stored. Returns false if it will not outlive a reload.
 * @param {typeof kept} changes
 */
export function keep(changes) {
  if (followOtherTabs()) return false;
  const latest = stored();
  const before = { ...kept };
  Object.assign(kept, changes);
  const isSameTurn = latest && latest.turn === kept.turn;
  const merged = isSameTurn ? latest : { ...kept };
  for (const name of /** @type {(keyof typeof kept)[]} */ (Object.keys(changes))) {
    if (JSON.stringify(before[name]) !== JSON.stringify(kept[name])) merged[name] = kept[name];
  }
  try {
    localStorage.setItem(STORE, JSON.stringify(merged));
    return true;
  } catch {
    return false;
  }
}

/** Keeps this tab with the phone's user. A tab that was frozen hears of no change until it is shown. */
export function watchOtherTabs() {
  addEventListener('storage', followOtherTabs);
  addEventListener('pageshow', followOtherTabs);
  document.addEventListener('visibilitychange', followOtherTabs);
}

/**
 * Gives the phone to another user, or to nobody.
 * @param {string} token
 */
function changeUser(token) {
  if (followOtherTabs()) return;
  // Another tab may hold a ticket that this one has not seen.
  const latest = stored() || kept;
  for (const name of Object.keys(client.state)) Object.assign(client.state, { [name]: latest[name] });
  kept.turn = (kept.turn || 0) + 1;
  writeNotes({ support: undefined });
  client.logIn(token);
}

export function logOut() {
  changeUser('');
  keep({ loginAt: undefined });
  session.isLeaving = true;
  location.reload();
}

/**
 * Returns the name under which a token's account is shown.
 * @param {string} token
 */
export function accountOf(token) {
  const id = [...client.nameOf(token)];
  return named(id.length > ID_SHOWN_MAX ? `…${id.slice(-ID_SHOWN_MAX).join('')}` : id.join(''));
}

/**
 * Returns true if the page left for the login service at most this long ago.
 * @param {number} ms
 */
function hasLeftWithin(ms) {
  return Math.abs(Date.now() - (kept.loginAt || 0)) < ms;
}

function isBackFromLogin() {
  return kept.loginQuery !== undefined && hasLeftWithin(LOGIN_TRIP_MAX_MS);
}

export const hasSession = () => Boolean(client.state.token) && !session.isRefused;
/** Returns false once the session has run out, because the phone may be in other hands by then. */
export const isOwnersPhone = () => hasSession() && (session.wasAccepted || client.now() < (client.expiresAt() || Infinity));
export const loginUrl = () => known.event && known.event.login_url;
export const wxConfigUrl = () => known.event && known.event.wx_config_url;
/** Returns true if the cluster logs users in through WeChat, which refuses every other browser. */
export const needsWeChat = () => Boolean(wxConfigUrl()) && !isWeChat;

/** Returns the address of this visit as others may see it: with the query, and without the fragment. */
export function pageAddress() {
  const path = location.pathname.endsWith(ENTRANCE) ? location.pathname.replace(/[^/]*$/, '') : location.pathname;
  return location.origin + path + visitQuery;
}

/**
 * Takes the token that came in the address, where it would be forwarded with the link, or in a posted form. Another
 * user's token is only offered, unless it ends a login that began here: anybody can send such a link, and would get
 * what this user wins.
 */
export function takeToken() {
  // During an upgrade, the document may come from a node whose page has neither this element nor the offer.
  const form = element('form') && element('form').textContent;
  const isPosted = location.pathname.endsWith(ENTRANCE);
  const token = new URLSearchParams(form || location.hash.slice(1)).get('token') || '';
  const endsLogin = isBackFromLogin();
  // A user who gives up on a slow login must not be sent straight back there.
  if (endsLogin) keep({ loginAt: Date.now(), loginQuery: undefined });
  if (!token && !isPosted && location.search === visitQuery) return;
  const user = client.userOf(token);
  if (user === 'same') client.logIn(token);
  else if (user === 'other' && !endsLogin) keep({ offered: token });
  else if (user !== 'nobody') changeUser(token);
  // WeChat may share the address at which a page was loaded, whatever the page has made of it since. A reload would
  // post the form again.
  session.isLeaving = (isWeChat || isPosted) && keep({});
  if (session.isLeaving) location.replace(pageAddress());
  else history.replaceState(null, '', pageAddress());
}

/** Asks whether to change to the user whose token is offered, if there is one. The question is asked once. */
export async function askAboutOffer() {
  const { offered } = kept;
  if (!offered || !element('staying')) return;
  keep({ offered: undefined });
  element('main').hidden = true;
  fill('staying', accountOf(String(client.state.token)));
  fill('switching', accountOf(offered));
  element('offer').hidden = false;
  element('stay').focus();
  const isAccepted = await new Promise((answer) => {
    element('stay').onclick = () => answer(false);
    element('switch').onclick = () => answer(true);
  });
  if (isAccepted) changeUser(offered);
  element('offer').hidden = true;
  element('main').hidden = false;
}

/** Notes that the page leaves for the login service, and returns the address to go to. */
export function beginLogin() {
  const address = new URL(String(loginUrl()));
  address.searchParams.set('return_to', pageAddress());
  // A login service cannot tell otherwise that this page takes a posted token.
  address.searchParams.set('token_by', 'form');
  keep({ loginAt: Date.now(), loginQuery: visitQuery });
  session.isLeaving = true;
  return address;
}

/** Goes to the login service, which sends the user back with a token. If it is down, the back button leads here. */
export function goToLogin() {
  location.assign(beginLogin().href);
}

/** Returns true if the page should go to the login service by itself. A first visitor stays, and can read the rules. */
export function isLoginDue() {
  const hadSession = Boolean(client.state.token);
  if (!hadSession || hasSession() || session.isLeaving || !loginUrl() || needsWeChat()) return false;
  // Without storage, the page could not tell that it has just been there.
  return !hasLeftWithin(LOGIN_PAUSE_MS) && keep({});
}

/**
 * Returns a refusal as a value. Any other exception is the page's own fault, and is left to notices.js.
 * @param {unknown} error
 */
export function asRefusal(error) {
  if (error instanceof Refusal) return error;
  throw error;
}

/**
 * Awaits a call that needs the session, and notes whether the session was accepted.
 * @template T
 * @param {Promise<T>} call
 */
export async function attempt(call) {
  const answer = await call.catch(asRefusal);
  if (!(answer instanceof Refusal)) {
    session.wasAccepted = true;
  } else if (answer.needsLogin && !session.isRefused) {
    // The last login worked, however short its token's life was.
    if (session.wasAccepted && answer.code === 'token_expired') keep({ loginAt: undefined });
    session.isRefused = true;
    emit('session');
  }
  return answer;
}
