// The figures and warnings of an instruction.
//
// Invariant: every figure of the signed action is shown, and is taken from the action itself. Only the figures beside
// them come from the dry run.

import { element } from '../../monitor/src/console/draw.js';
import { say } from '../../monitor/src/console/words.js';
import { callout, moment, money, sayCode } from '../../office/page/parts.js';
import { books, isUndecided, stepsOf } from './books.js';
import { baseName } from './formats.js';
import { detailsOf, lateSlots } from './sketch.js';

/** @import { Details, Figure } from '../../office/page/types.js' */
/** @import { Case, Dossier, Tally } from './types.js' */

const DIGEST_DIGITS = 16;
const USERS_NAMED_MAX = 50;
/** @type {Record<string, Record<string, string> | undefined>} For each action, the dry run's tallies by their figures' names. */
const TALLIES = {
  export: { repeated: 'repeated', not_repeated: 'not_repeated', held_users: 'held', without_account: 'without_account', below_minimum: 'below_minimum', deferred: 'deferred', with_payers: 'with_payers', left_out: 'stopped' },
  import: { paid: 'paid', refused: 'refused', returned: 'returned', paid_after_all: 'paid_after_all', still_open: 'open', already_booked: 'already_booked', recreated: 'recreated', superseded: 'superseded' },
  close_orders: { still_open: 'undecided', left_out: 'stopped' },
  lapse: { held_users: 'held', still_open: 'open', left_out: 'stopped' },
};

/** @type {(name: string, value: Partial<Figure>) => Figure} */
const chosen = (name, value) => ({ name, source: 'chosen', ...value });
/** @type {(name: string, value: Partial<Figure>) => Figure} */
const booked = (name, value) => ({ name, source: 'books', ...value });
const eventOf = (/** @type {Case} */ { action }) => books.shown[action.build ?? '']?.event;

/**
 * @param {Case & Dossier} instruction
 * @returns {Figure[]}
 */
function signedFigures(instruction) {
  const { action, wish } = instruction;
  const { delay_ms, grace_ms, orders, purses, file, part, fen } = action;
  if (action.kind === 'launch') return [typeof delay_ms === 'number' ? chosen('delay', { span_ms: delay_ms }) : booked('way', { text: 'by_hand' })];
  if (action.kind === 'finish') return [chosen('grace', typeof grace_ms === 'number' ? { span_ms: grace_ms } : { text: say('as_planned') })];
  if (orders) return [booked('orders', orders), ...(action.kind === 'export' && !action.again ? [chosen('format', { text: wish.as_csv ? 'CSV' : 'Excel' })] : [])];
  if (purses) return [booked('lapsing', purses)];
  if (file) return [chosen('answer', { text: say(action.corrects ? 'answer.later' : 'answer.first') }), booked('file', { text: file.slice(0, DIGEST_DIGITS) })];
  if (fen !== undefined) return [booked('amount', { fen })];
  if (!part) return [];
  const named = eventOf(instruction)?.sponsors.find(({ sponsor_id }) => sponsor_id === part.sponsor_id);
  const text = say('sponsor_with_id', named?.sponsor ?? '', named?.sponsor_label ?? part.sponsor_id);
  return [chosen('sponsor', { text }), chosen('amount', { fen: part.fen }), chosen('reference', { text: part.reference })];
}

/**
 * @param {Case & Dossier} instruction
 * @returns {Figure[]}
 */
function furtherFigures(instruction) {
  const { id, action, preview } = instruction;
  const event = eventOf(instruction);
  if (action.part && isUndecided(instruction)) {
    // The rows are there before their texts, so that no button moves under a click.
    const refund = books.refunds[id];
    const accounts = refund?.accounts?.map((account) => sayCode('batch', account)).join(', ');
    const texts = { refund_account: accounts, due: refund && money(refund.due_fen) };
    return Object.entries(texts).map(([name, text]) => ({ name, source: 'now', text: text || '–' }));
  }
  if (action.kind === 'finish' && event && isUndecided(instruction)) {
    const { funded_fen, credited_fen, pending_fen, unopened_fen } = event;
    const sums = { budget: funded_fen, opened_now: credited_fen + pending_fen, unopened_now: unopened_fen };
    return Object.entries(sums).map(([name, fen]) => ({ name, source: 'now', fen }));
  }
  const tallies = Object.entries(TALLIES[action.kind] ?? {}).flatMap(([name, field]) => {
    const { count = 0, fen = 0 } = /** @type {Partial<Tally>} */ (preview?.[field] ?? {});
    return count > 0 ? [booked(name, { count, fen })] : [];
  });
  return [...tallies, ...(preview?.unrelated_lines ? [booked('unrelated', { count: preview.unrelated_lines })] : [])];
}

/**
 * Returns an instruction as `figures.js` and `plan.js` take it.
 * @param {Case & Dossier} instruction
 * @returns {Details}
 */
export function termsOf(instruction) {
  const { action, sketch } = instruction;
  const planned = sketch && detailsOf(sketch);
  const ofPlan = (planned?.steps[0]?.figures ?? []).map((figure) =>
    (figure.name === 'budget' && action.plan ? { ...figure, fen: action.plan.total_fen } : figure));
  const figures = [...ofPlan, ...signedFigures(instruction), ...furtherFigures(instruction)];
  return { sponsors: [], more_sponsors: 0, more_changes: 0, ...planned, steps: [{ kind: stepsOf(action.kind)[0], figures }] };
}

/**
 * Warns of the slots that finishing an event now would cut.
 * @param {string | undefined} build
 */
export function cutSlots(build) {
  const event = books.shown[build ?? '']?.event;
  if (!event || !['open', 'paused'].includes(event.state)) return null;
  const slots = event.slots.filter(({ end_ms }) => end_ms > event.now_ms);
  const lines = slots.map(({ id, start_ms, end_ms }) => element('li', {}, `${id} · ${moment(start_ms, event.timezone)} – ${moment(end_ms, event.timezone)}`));
  return slots.length > 0 && callout('bad', element('b', { id: 'cut-slots' }, say('risk.cut_slots')), element('ul', {}, lines));
}

/** @param {Case & Dossier} instruction */
export function cautions(instruction) {
  const { action, state, sketch, preview, files } = instruction;
  const isOpen = isUndecided(instruction);
  const notes = [...(sketch?.notes ?? []), ...(preview?.list?.warnings ?? [])];
  const lacking = (preview?.without_account?.first ?? []).map((/** @type {{ user_id: string }} */ purse) => purse.user_id);
  const unnamed = lacking.length > USERS_NAMED_MAX ? ' …' : '';
  const payees = files.find(({ slot }) => slot === 'payees');
  return [
    action.kind === 'launch' && sketch && (isOpen || state === 'failed') && lateSlots(sketch),
    action.kind === 'finish' && isOpen && cutSlots(action.build),
    action.kind === 'finish' && isOpen && action.grace_ms === 0 && callout('warn', say('risk.no_grace')),
    action.kind === 'export' && (action.again ? callout('bad', element('b', {}, say('file.orders', action.again)), say('second_copy')) : callout('warn', say('only_once'))),
    payees && isOpen && callout('warn', say('risk.payees', baseName(payees.name))),
    lacking.length > 0 && callout('warn', say('lack_accounts', lacking.slice(0, USERS_NAMED_MAX).join(', ') + unnamed)),
    notes.length > 0 && callout('warn', element('b', {}, say('notes')), element('ul', { lang: 'en' }, notes.map((note) => element('li', {}, note)))),
  ];
}
