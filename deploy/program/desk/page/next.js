// Decides where an event stands, and who has to do what next. It draws nothing and calls nobody.
//
// Invariant: every state has an answer, and one that needs a person names that person's role.

import { say } from '../../monitor/src/console/words.js';
import { actor, moment, money, sayCode } from '../../office/page/parts.js';
import { isUnderWay, isWaitingFinish } from './books.js';
import { headingOf, stepOf } from './instructions.js';

/** @import { Entry, EventDetails, Person } from '../../office/page/types.js' */
/** @import { Case, Next, Standing, Wait } from './types.js' */

export const PHASES = ['prepare', 'launch', 'run', 'settle', 'refund', 'end'];

/** @type {Record<string, Pick<Next, 'who' | 'ask' | 'link'> | undefined>} By the cause for which winners are unpaid. */
const UNPAID = {
  payers: { who: 'nobody' },
  paused: { who: 'finance', ask: 'resume_payouts' },
  held: { who: 'support', link: ['users', '#users'] },
  withdrawals: { who: 'users' },
  export: { who: 'finance', ask: 'export' },
  bank_answer: { who: 'finance', ask: 'import' },
  open_orders: { who: 'nobody' },
  expired_orders: { who: 'finance', ask: 'close_orders' },
  back_end_answer: { who: 'finance', ask: 'import' },
  catch_up: { who: 'operator' },
  check: { who: 'operator' },
  reroute: { who: 'operator' },
  lapse: { who: 'finance', ask: 'lapse' },
  extension: { who: 'finance', ask: 'export' },
};

const DECLINE_TOLD_FOR_MS = 24 * 3_600_000;
/** @type {Record<string, string | undefined>} For actions without a form of their own, the step that asks for them. */
const ASKED_AT = { launch: 'prepare', transferred: 'transfer', take_back: 'transfer' };

/** @type {(label: string, id: string) => [string, string]} */
const toRequest = (label, id) => [label, `#requests/${id}`];

/**
 * @param {Case} instruction
 * @param {Person} person
 * @returns {Next}
 */
function ofInstruction(instruction, person) {
  const { id, state, asked_by, event_name } = instruction;
  const values = [headingOf(instruction), event_name, asked_by, stepOf(instruction)];
  const link = toRequest('see_request', id);
  if (state === 'waiting' && asked_by !== person.name) return { key: 'approve', who: 'you', values, link: toRequest('review', id) };
  if (state === 'waiting') return { key: 'colleague', who: 'colleague', values, link };
  if (state === 'awaits_approval') return { key: 'beyond', who: 'colleague', values, link: ['see_request', '#requests'] };
  if (state === 'failed') return { key: 'failed', who: 'finance', tone: 'bad', values, link };
  if (isWaitingFinish(instruction)) return { key: 'resuming', who: 'nobody', values, hurry: id };
  return { key: state === 'running' ? 'working' : 'postponed', who: 'nobody', values, link };
}

/**
 * @param {Wait} wait
 * @param {string} timezone
 * @returns {Next}
 */
function ofWait(wait, timezone) {
  if (wait.for !== 'payouts') return { key: wait.for, who: 'nobody', values: [moment(wait.until_ms, timezone)] };
  const cause = wait.cause && UNPAID[wait.cause] ? wait.cause : 'reroute';
  return { key: `unpaid.${cause}`, who: 'operator', ...UNPAID[cause], values: [money(wait.unpaid_fen ?? 0), moment(wait.deadline_ms, timezone)] };
}

/**
 * @param {EventDetails} event
 * @returns {Next}
 */
function ofRunning({ state, start_ms, end_ms, now_ms, timezone }) {
  const values = [moment(start_ms, timezone), moment(end_ms, timezone)];
  if ((end_ms ?? 0) <= now_ms) return { key: 'over', who: 'finance', values, ask: 'finish' };
  if (state === 'paused') return { key: 'paused', who: 'operator', values, link: ['watch', '#event'] };
  return { key: now_ms < (start_ms ?? 0) ? 'to_come' : 'running', who: 'nobody', values, link: ['watch', '#event'] };
}

/**
 * @param {Standing['remains']} remains
 * @returns {Next}
 */
function ofRefunded({ unreleased_fen, to_pay_by_hand_fen, held_by_hand_fen, to_transfer_fen, is_unchecked }) {
  if (is_unchecked) return { key: 'unchecked', who: 'operator', values: [] };
  if (to_pay_by_hand_fen > 0) return { key: 'by_hand', who: 'finance', values: [money(to_pay_by_hand_fen)], ask: 'paid_by_hand' };
  if (unreleased_fen > 0) return { key: 'unreleased', who: 'operator', values: [money(unreleased_fen)] };
  if (to_transfer_fen > 0) return { key: 'transfer', who: 'finance', values: [money(to_transfer_fen)], link: ['refunds', '#progress'] };
  if (held_by_hand_fen > 0) return { key: 'held_by_hand', who: 'operator', values: [money(held_by_hand_fen)] };
  return { key: 'done', who: 'nobody', values: [], link: ['prepare_next', '#prepare'] };
}

/**
 * @param {{ event: EventDetails, standing: Standing }} shown
 * @param {boolean | undefined} isFinishing `undefined` if the reader cannot see the instructions.
 * @returns {Next}
 */
function ofEvent({ event, standing: { wait, payouts, remains } }, isFinishing) {
  const isRunning = ['open', 'paused'].includes(event.state);
  if (['deleting', 'deleted'].includes(event.state)) return { key: 'deleted', who: 'nobody', values: [], link: ['prepare_next', '#prepare'] };
  if (payouts?.is_paused && (event.state !== 'refunded' || wait)) return { key: 'payouts_paused', who: 'finance', values: [], ask: 'resume_payouts' };
  if (isRunning) return ofRunning(event);
  // Without a request to finish, nothing follows the wait.
  const isStalled = isFinishing === false && event.state !== 'refunded' && wait?.for !== 'payouts';
  if (wait && !isStalled) return ofWait(wait, event.timezone);
  if (event.state === 'refunded') return ofRefunded(remains);
  return isStalled ? { key: 'closed', who: 'finance', values: [], ask: 'finish' } : { key: 'settling', who: 'finance', values: [] };
}

/**
 * @typedef {object} Known
 * @property {Person} person
 * @property {{ event: EventDetails, standing: Standing } | undefined} shown
 * @property {boolean} isNewest False for an earlier event, which no launch concerns.
 * @property {Case[] | null} cases `null` if the reader cannot see them.
 * @property {Entry[]} requests The nodes' requests.
 */

/** @param {Known} known */
function relatedCases({ shown, isNewest, cases }) {
  return (cases ?? []).filter(({ action }) => (action.build ? action.build === shown?.event.build : isNewest));
}

/**
 * Lists the instructions that a colleague has lately declined, and that nothing newer replaces.
 * @param {Known} known
 */
function latelyDeclined(known) {
  const { person, shown } = known;
  const related = relatedCases(known);
  const isRunning = ['open', 'paused'].includes(shown?.event.state ?? '');
  return related.filter(({ id, state, action, asked_by, declined }) => {
    if (state !== 'declined' || !declined || [asked_by, person.name].includes(declined.by)) return false;
    const newest = related.find((it) => it.action.kind === action.kind && it.action.part?.sponsor_id === action.part?.sponsor_id);
    const isMoot = action.kind === 'amend' ? !isRunning : Boolean(action.build) && phaseOf(known) === 'end';
    return newest?.id === id && !isMoot && Date.now() - declined.at_ms < DECLINE_TOLD_FOR_MS;
  });
}

/**
 * Tells of a declined request in place of the event's step, unless that step needs a person for something else.
 * @param {Known} known
 * @param {Next} usual
 * @returns {Next}
 */
function orDeclined(known, usual) {
  const isIdle = ['nobody', 'users'].includes(usual.who);
  const told = latelyDeclined(known).find(({ action: { kind } }) => isIdle || usual.ask === kind || usual.key === ASKED_AT[kind]);
  if (!told?.declined) return usual;
  const values = [headingOf(told), told.event_name, told.declined.by, told.declined.reason];
  return { key: 'declined', who: 'finance', tone: 'bad', values, ask: usual.ask, link: toRequest('see_request', told.id) };
}

/**
 * @param {Known} known
 * @returns {Next}
 */
export function nextStep(known) {
  const { person, shown, cases, requests } = known;
  const related = relatedCases(known);
  const forMe = cases?.find(({ state, asked_by }) => state === 'waiting' && asked_by !== person.name);
  if (forMe) return ofInstruction(forMe, person);
  const asked = requests.find(({ isOpen, asked_by }) => isOpen && asked_by !== person.name);
  if (asked) return { key: 'approve', who: 'you', values: [asked.heading, asked.subject ?? '', actor(asked.asked_by)], link: toRequest('review', asked.id) };
  const finish = related.find((it) => it.action.kind === 'finish' && isUnderWay(it));
  // A finish stays open for as long as winners are unpaid, and the event's standing then says what they wait for.
  const waitsForOthers = (/** @type {Case} */ it) => it === finish && it.state !== 'awaits_approval' && Boolean(shown?.standing.wait);
  const open = related.find((it) => (it.state === 'waiting' || isUnderWay(it)) && !waitsForOthers(it));
  const pressing = open ?? (related[0]?.state === 'failed' ? related[0] : undefined);
  if (pressing) return ofInstruction(pressing, person);
  if (!shown) return orDeclined(known, { key: 'prepare', who: 'marketing', values: [], link: ['prepare', '#prepare'] });
  return orDeclined(known, ofEvent(shown, cases ? Boolean(finish) : undefined));
}

/**
 * Returns the phase that the event is in.
 * @param {Known} known
 */
export function phaseOf(known) {
  const { shown } = known;
  const isLaunching = relatedCases(known).some((it) => it.action.kind === 'launch' && (it.state === 'waiting' || isUnderWay(it)));
  if (!shown) return isLaunching ? 'launch' : 'prepare';
  const { event: { state }, standing: { wait, remains } } = shown;
  if (['open', 'paused'].includes(state)) return 'run';
  if (['deleting', 'deleted'].includes(state)) return 'end';
  if (state !== 'refunded' || wait || remains.to_pay_by_hand_fen + remains.unreleased_fen > 0) return 'settle';
  return remains.to_transfer_fen > 0 ? 'refund' : 'end';
}

/** @param {Next} next */
export function wordsOf({ key, who, values }) {
  return { who: sayCode('who', who), title: say(`next.${key}`, ...values), detail: say(`next.${key}.detail`, ...values) };
}
