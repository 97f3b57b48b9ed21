// Renews a login that has ended, or would before the next round does. Each page picks a random moment well before that
// round, because WeChat limits the logins per minute, and a crowd would otherwise log in just as the round begins.
//
// Invariants: a browser tries one renewal per round, whatever comes of it. The old token stays until a new one arrives.

import { phaseAt } from '../../../js/hongbao.js';
import { jittered } from './dom.js';
import { beginLogin, client, goToLogin, hasSession, isLoginDue, keep, kept, known, loginUrl, needsWeChat, session, wxConfigUrl } from './session.js';
import { isSignerUp } from './wechat.js';

/** @typedef {{ start: number, end: number }} Period */

const RENEWAL_CHECK_EVERY_MS = 1000;
/** No renewal is planned closer to a round than this. */
const RENEWAL_LEAD_MIN_MS = 120000;
/** A page that was hidden or in use at its moment catches up, until this long before the round. */
const OVERDUE_LEAD_MIN_MS = 20000;
/** Pause after the login service or the network was found to be down. */
const RENEWAL_PAUSE_MS = 30000;

/** @type {{ basis?: string, moment?: number }} The chosen moment, and the times from which it was chosen. */
let renewalPlan = {};
/** The time before which an ended session is not renewed, because the login service is being asked or was down. */
let nextProbeAt = 0;

/**
 * Returns the moment at which to renew a token for a round, or undefined if that is needless or too late.
 * @param {Period} token
 * @param {Period} round
 * @param {number} now
 * @param {number} random A number from 0 to 1.
 */
export function renewalMoment(token, round, now, random) {
  const lifetime = token.end - token.start;
  const length = round.end - round.start;
  // Lasting through a long round would leave too short a window to spread a crowd. `plan capacity` assumes this rule.
  const neededUntil = round.start + Math.min(length, lifetime / 2);
  if (token.end >= neededUntil) return undefined;
  const earliest = Math.max(now, neededUntil - lifetime);
  const latest = round.start - RENEWAL_LEAD_MIN_MS;
  return earliest <= latest ? earliest + random * (latest - earliest) : undefined;
}

/** Returns the start of the round for which a renewal is due now, if one is. */
function roundDueForRenewal() {
  const { event } = known;
  const now = client.now();
  const token = { start: client.issuedAt() || 0, end: client.expiresAt() || 0 };
  if (!event || !token.start || !token.end) return undefined;
  const { name, slot = 0 } = phaseAt(event, now);
  if (name !== 'between_slots') return undefined;
  const round = { start: Date.parse(event.slots[slot].start_at), end: Date.parse(event.slots[slot].end_at) };
  const basis = JSON.stringify([token, round]);
  if (basis !== renewalPlan.basis) renewalPlan = { basis, moment: renewalMoment(token, round, now, Math.random()) };
  const { moment = Infinity } = renewalPlan;
  const isDue = now >= moment && now <= round.start - OVERDUE_LEAD_MIN_MS;
  return isDue && kept.renewedFor !== round.start ? round.start : undefined;
}

/** Returns true if the login service is the signer's, the only other origin that the page may call. */
function canProbeLogin() {
  const signer = wxConfigUrl();
  return Boolean(signer) && new URL(String(signer)).origin === new URL(String(loginUrl())).origin;
}

const isLoginReachable = async () => (canProbeLogin() ? isSignerUp() : navigator.onLine);

/** Goes to the login service if the user's session has ended, unless that service is known to be down. */
export async function logInIfNeeded() {
  if (!isLoginDue() || Date.now() < nextProbeAt) return;
  nextProbeAt = Date.now() + RENEWAL_PAUSE_MS;
  if ((await isLoginReachable()) && isLoginDue()) goToLogin();
}

/** @param {number} roundStart */
function leaveToRenew(roundStart) {
  // Without storage, the page would lose its packet, and could not tell that it has tried.
  if (!keep({ renewedFor: roundStart })) return;
  const address = beginLogin();
  // This asks a busy login service to send the user straight back.
  address.searchParams.set('renewal', '1');
  // The service may fail all the same, so the back button has to lead here.
  location.assign(address.href);
}

/**
 * Keeps the login valid for each coming round. Call it once.
 * @param {() => boolean} isIdle True if leaving the page now would interrupt nothing.
 */
export function keepLoginFresh(isIdle) {
  const canLeave = () => hasSession() && loginUrl() && !needsWeChat() && !session.isLeaving && !document.hidden && isIdle();
  async function check() {
    let pause = RENEWAL_CHECK_EVERY_MS;
    if (roundDueForRenewal() && canLeave()) {
      const isReachable = await isLoginReachable();
      // The probe takes time.
      const roundStart = roundDueForRenewal();
      if (!isReachable) pause = jittered(RENEWAL_PAUSE_MS);
      else if (roundStart && canLeave()) leaveToRenew(roundStart);
    }
    setTimeout(check, pause);
  }
  check();
  // The back button may restore this page as it left, with a token that is no longer the stored one.
  addEventListener('pageshow', ({ persisted }) => persisted && session.isLeaving && location.reload());
}
