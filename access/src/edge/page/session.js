// The user's session: the client, what outlives a reload, and the way to the login service and back.
//
// Invariants: no token stays in the address. Only the user changes the session to another user's. A login that fails
// never sends the user round in circles. The address keeps its query, by which marketing tells channels apart.

import { Client, Refusal, fetchRequest } from '../../../js/hongbao.js';
import { element, emit } from './dom.js';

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

export const isWeChat = /MicroMessenger/i.test(navigator.userAgent);

/** @type {State & LoginTrip & { picked?: Picked, offered?: string }} The values that outlive a reload. */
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

/**
 * Stores changes. Returns false if they will not outlive a reload.
 * @param {typeof kept} changes
 */
export function keep(changes) {
  Object.assign(kept, changes);
  try {
    localStorage.setItem(STORE, JSON.stringify(kept));
    return true;
  } catch {
    return false;
  }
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
 * user's token is only offered: anybody can send such a link, and would get what this user wins.
 */
export function takeToken() {
  // During an upgrade, the document may come from a node whose page has neither this element nor the offer.
  const form = element('form') && element('form').textContent;
  const isPosted = location.pathname.endsWith(ENTRANCE);
  const token = new URLSearchParams(form || location.hash.slice(1)).get('token') || '';
  // A user who gives up on a slow login must not be sent straight back there.
  if (isBackFromLogin()) keep({ loginAt: Date.now(), loginQuery: undefined });
  if (!token && !isPosted && location.search === visitQuery) return;
  const user = client.userOf(token);
  if (user === 'other') keep({ offered: token });
  else if (user !== 'nobody') client.logIn(token);
  // WeChat may share the address at which a page was loaded, whatever the page has made of it since. A reload would
  // post the form again.
  session.isLeaving = (isWeChat || isPosted) && keep({});
  if (session.isLeaving) location.replace(pageAddress());
  else history.replaceState(null, '', pageAddress());
}

/** Asks whether to change to the user whose token is offered, if there is one. The question is asked once. */
export async function askAboutOffer() {
  const { offered } = kept;
  if (!offered || !element('offer')) return;
  keep({ offered: undefined });
  element('main').hidden = true;
  element('unopened').hidden = !client.state.ticket;
  element('offer').hidden = false;
  element('stay').focus();
  const isAccepted = await new Promise((answer) => {
    element('stay').onclick = () => answer(false);
    element('switch').onclick = () => answer(true);
  });
  if (isAccepted) client.logIn(offered);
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

/** Goes to the login service, which sends the user back with a token. */
export function goToLogin() {
  location.replace(beginLogin().href);
}

/** Goes to the login service if the user's session has ended. A first visitor stays, and can read the rules. */
export function logInIfNeeded() {
  const hadSession = Boolean(client.state.token);
  if (!hadSession || hasSession() || session.isLeaving || !loginUrl() || needsWeChat()) return;
  // Without storage, the page could not tell that it has just been there.
  if (!hasLeftWithin(LOGIN_PAUSE_MS) && keep({})) goToLogin();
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
