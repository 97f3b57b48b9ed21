// The user's session: the client, what outlives a reload, and the way to the login service and back.
//
// Invariants: no token stays in the address. Only the user changes the session to another user's. A login that fails
// never sends the user round in circles.

import { Client, Refusal, fetchRequest } from '../../../js/hongbao.js';
import { element, emit } from './dom.js';

/** @import { Chances, Payout, PublicEvent, State } from '../../../js/hongbao.js' */
/** @typedef {{ version: number, files: { name: string, digest: string, size_bytes: number, type: string }[] }} Picked */

const STORE = 'hongbao';
/** The end of the path at which the edge takes a form with a token. */
const ENTRANCE = '/enter';
/** Time after a visit to the login service in which only the user starts another. */
const LOGIN_PAUSE_MS = 60000;

export const isWeChat = /MicroMessenger/i.test(navigator.userAgent);

/** @type {State & { picked?: Picked, loginAt?: number, offered?: string }} The values that outlive a reload. */
export const kept = stored() || {};

/** @type {{ event?: PublicEvent, chances?: Chances, payout?: Payout }} The node's last answers. */
export const known = {};

export const session = { wasAccepted: false, isRefused: false, isLeaving: false };

export const client = new Client({
  edges: ['.'],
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

export const hasSession = () => Boolean(client.state.token) && !session.isRefused;
export const loginUrl = () => known.event && known.event.login_url;

/**
 * Takes the token that came in the address, where it would be forwarded with the link, or in a posted form. Another
 * user's token is only offered: anybody can send such a link, and would get what this user wins.
 */
export function takeToken() {
  // During an upgrade, the document may come from a node whose page has neither this element nor the offer.
  const form = element('form') && element('form').textContent;
  const isPosted = location.pathname.endsWith(ENTRANCE);
  const token = new URLSearchParams(form || location.hash.slice(1)).get('token') || '';
  if (!token && !isPosted) return;
  const user = client.userOf(token);
  if (user === 'other') keep({ offered: token });
  else if (user !== 'nobody') client.logIn(token);
  const address = location.origin + (isPosted ? location.pathname.replace(/[^/]*$/, '') : location.pathname);
  // WeChat may share the address at which a page was loaded, whatever the page has made of it since. A reload would
  // post the form again.
  session.isLeaving = (isWeChat || isPosted) && keep({});
  if (session.isLeaving) location.replace(address);
  else history.replaceState(null, '', address);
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

/** Goes to the login service, which sends the user back with a token. */
export function goToLogin() {
  const address = new URL(String(loginUrl()));
  address.searchParams.set('return_to', location.origin + location.pathname + location.search);
  // A login service cannot tell otherwise that this page takes a posted token.
  address.searchParams.set('token_by', 'form');
  keep({ loginAt: Date.now() });
  session.isLeaving = true;
  location.replace(address.href);
}

/** Goes to the login service if the user has no session, unless the user has just been there. */
export function logInIfNeeded() {
  if (hasSession() || session.isLeaving || !loginUrl()) return;
  const wasJustThere = Math.abs(Date.now() - (kept.loginAt || 0)) < LOGIN_PAUSE_MS;
  // Without storage, the page could not tell that it has been there.
  if (!wasJustThere && keep({})) goToLogin();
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
