// What all of the treasury's views know: the events, where the shown one stands, and the treasurers' instructions.
//
// Invariant: a list that was asked for before a decision never replaces that decision's answer.

import { SLOW_ANSWER_WITHIN_MS, read } from '../../office/page/api.js';
import { place, redraw } from '../../office/page/place.js';
import { mayInstruct } from './formats.js';

/** @import { EventDetails, Summary } from '../../office/page/types.js' */
/** @import { Case, Dossier, Refund, Refunds, Standing } from './types.js' */

const EARLIER_MAX = 3;

export const books = {
  /** @type {Summary[] | null} The newest first. */
  events: null,
  /** @type {Record<string, { event: EventDetails, standing: Standing } | undefined>} By build. */
  shown: {},
  /** @type {Case[] | null} The newest first, without proposals. */
  cases: null,
  /** @type {Record<string, (Case & Dossier & { readMs: number }) | undefined>} By id. */
  dossiers: {},
  /** @type {Record<string, Refund | null | undefined>} By an instruction's id. `null` while it is read, or if it cannot be. */
  refunds: {},
};

let decisions = 0;

/** Returns the build that the address names, or else the newest. */
export function shownBuild() {
  const { tab, item } = place();
  const named = books.events?.find(({ build }) => tab === 'progress' && build === item);
  return (named ?? books.events?.[0])?.build ?? '';
}

export const shownEvent = () => books.shown[shownBuild()];

/** @param {string} build */
export async function loadBuild(build) {
  const [event, standing] = await Promise.all([read(`v1/events/${build}`), read(`desk/events/${build}`)]);
  books.shown[build] = { event, standing };
}

export async function loadEvent() {
  books.events = (await read('v1/events')).events;
  if (shownBuild()) await loadBuild(shownBuild());
}

/** Reads the latest earlier events once, because their money may be open while the next event runs. */
export async function loadEarlier() {
  const earlier = (books.events ?? []).slice(1, 1 + EARLIER_MAX).filter(({ build, state }) => state !== 'deleted' && !books.shown[build]);
  // Choosing such an event reads it again, and shows the error.
  await Promise.allSettled(earlier.map(({ build }) => loadBuild(build)));
}

/**
 * @param {string} build
 * @returns {Promise<Refunds>}
 */
export function readRefunds(build) {
  return read(`desk/events/${build}/refunds`, {}, { withinMs: SLOW_ANSWER_WITHIN_MS });
}

/**
 * Reads once what is due to the sponsor whom an instruction names.
 * @param {Case} instruction
 */
export async function loadRefund({ id, action: { build, part } }) {
  if (!build || !part || id in books.refunds) return;
  books.refunds[id] = null;
  const answer = await readRefunds(build).catch(() => null);
  books.refunds[id] = answer?.sponsors.find(({ sponsor_id }) => sponsor_id === part.sponsor_id) ?? null;
  redraw();
}

export async function loadCases() {
  if (!mayInstruct()) return;
  const before = decisions;
  const cases = await read('desk/instructions');
  if (before === decisions) books.cases = cases;
}

/**
 * Keeps the treasury's answer to a proposal or a decision.
 * @param {Case & Dossier} answer
 */
export function noteDecision(answer) {
  decisions += 1;
  books.dossiers[answer.id] = { ...answer, readMs: Date.now() };
  const others = (books.cases ?? []).filter(({ id }) => id !== answer.id);
  if (answer.confirmed.length > 0) books.cases = [answer, ...others].sort((one, other) => other.asked_ms - one.asked_ms);
}

export const isUndecided = (/** @type {Case} */ { state }) => ['proposed', 'waiting'].includes(state);

/** Returns true if the treasury has work with an instruction. */
export const isUnderWay = (/** @type {Case} */ { state }) => ['running', 'postponed', 'awaits_approval'].includes(state);

/** Returns true if a finish has stopped only because its event waits for something, as the event's standing says. */
export function isWaitingFinish(/** @type {Case} */ { state, progress }) {
  return state === 'postponed' && ['winners_unpaid', 'grace_period', 'review_period', 'opens_queued'].includes(progress?.error?.reason ?? '');
}

/** @type {Record<string, string[] | undefined>} The nodes' steps for each kind of action, where their names differ. */
const STEPS = {
  launch: ['activate'],
  finish: ['finish', 'close', 'credit', 'release', 'refund'],
  export_again: ['export'],
  transferred: ['book_transfer'],
  take_back: ['take_deposit_back'],
  paid_by_hand: ['book_paid_by_hand'],
};

/** Lists the nodes' names for an action. The first one has its words. */
export const stepsOf = (/** @type {string} */ kind) => STEPS[kind] ?? [kind];
