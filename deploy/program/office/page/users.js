// Support's view: what one user won, and where the money is. Support holds and frees his payments here.
//
// Invariant: what could not be looked up is shown as unknown, never as absent or zero.

import { element } from '../../monitor/src/console/draw.js';
import { say } from '../../monitor/src/console/words.js';
import { change, identify, read, session } from './api.js';
import { badge, button, buttonFor, callout, field, form, moment, money, part, reasonField, sayCode, stat, table, zoneOf } from './parts.js';

/** @import { Tone } from './parts.js' */
/** @import { Packet, UserEvent, View } from './types.js' */

/** Three groups as in a support code, give or take a character. */
const CODE_SHAPE = /^[\da-z]{4,6}([\s-]+[\da-z]{4,6}){2}$/i;

/** @type {Record<string, Tone | undefined>} */
const TONES = { paid: 'good', settled: 'good', on_its_way: 'good', rejected: 'bad', refused: 'bad', blocked: 'bad', expired: 'plain' };

const MAY_HOLD = ['support', 'operator', 'treasurer'];
const MAY_FREE = ['support', 'treasurer'];

/** @type {{ user: string, found_by: string, events: UserEvent[], deleted: number } | null} */
let found = null;
/** @type {{ build: string, step: 'hold' | 'free' } | null} The step that awaits its reason. */
let intent = null;

/** @param {string} id A support code, or the id of a user, a packet or an order. */
export async function lookUp(id) {
  intent = null;
  found = null;
  found = await read('office/user', { user: id.trim() });
}

/** @param {string} reason */
async function review(reason) {
  if (!found || !intent) return;
  const { user } = found;
  await change(`v1/builds/${intent.build}/review`, { user, is_held: intent.step === 'hold', reason: reason.trim() });
  await lookUp(user);
}

/** @param {UserEvent} event */
function reviewControls({ build, payout }) {
  if (intent?.build === build) {
    const effect = element('p', {}, say(`effect.${intent.step}`));
    return element('div.decision', {}, form(`confirm_${intent.step}`, [effect, reasonField()], button('cancel')));
  }
  const step = payout?.hold ? 'free' : 'hold';
  const isAllowed = (step === 'free' ? MAY_FREE : MAY_HOLD).includes(session.person?.role ?? '');
  const control = { id: `${step}-${build}`, action: step, value: build };
  return payout && isAllowed && element('div.decision', {}, buttonFor(control, say(`do.${step}`)));
}

const isEmpty = (/** @type {UserEvent} */ { packets, unopened, problems, payout }) => packets.length + unopened.length + problems.length === 0 && !payout?.hold;

/** @type {(kind: string, state: string) => Element} */
const stateBadge = (kind, state) => badge(TONES[state] ?? 'warn', sayCode(kind, state));
const origin = (/** @type {Packet} */ { sponsor, packet }) => [sponsor ?? '–', element('small', {}, packet)];

/**
 * Says what the money waits for, and who has to act.
 * @param {UserEvent} event
 */
function standing({ payout, timezone }) {
  if (!payout) return callout('plain', say('payout.off'));
  const status = payout.status === 'settled' && payout.lapsed_fen ? 'lapsed' : payout.status;
  const hasFigures = ['below_minimum', 'daily_limit', 'refused', 'unknown'].includes(status);
  const inEventTime = payout.explanation.replace(/\d{4}-\S+Z/, (at) => moment(at, timezone));
  return callout(TONES[status] ?? 'warn',
    element('b', {}, sayCode('payout', status, payout.explanation)),
    hasFigures && element('small', { lang: 'en' }, inEventTime),
    payout.note?.text && element('span', {}, say('backend_note', payout.note.text)),
    payout.deadline && element('span', {}, say('pay_until', moment(payout.deadline, timezone))));
}

/** @param {UserEvent} event */
function sums({ credited, pending, payout }) {
  const wonFen = credited.fen + pending.fen;
  const won = stat('won', money(wonFen));
  if (!payout || payout.status === 'unknown') return [won];
  const { paid_fen = 0, sending_fen = 0, lapsed_fen = 0, owed_fen = 0 } = payout;
  const waitingFen = Math.max(owed_fen, wonFen - paid_fen - sending_fen - lapsed_fen);
  return [won, stat('paid', money(paid_fen)), stat('sending', money(sending_fen)), stat('waiting', money(waitingFen)),
    lapsed_fen > 0 && stat('lapsed', money(lapsed_fen))];
}

/** @param {UserEvent} event */
function eventCard(event) {
  const { payout, problems, timezone } = event;
  const hold = payout?.hold;
  const packets = event.packets.map((packet) => [origin(packet), packet.slot, moment(packet.opened, timezone), money(packet.amount_fen),
    [stateBadge('packet', packet.progress ?? packet.state), packet.reason && element('small', {}, packet.reason)]]);
  const unopened = event.unopened.map((win) => [origin(win), win.slot, moment(win.open_until, timezone), stateBadge('packet', win.state)]);
  const orders = (payout?.orders ?? []).map((order) => [element('code', {}, order.id), moment(order.made, timezone),
    moment(order.concluded, timezone), money(order.amount_fen), stateBadge('order', order.state)]);
  const limits = event.limits.map((limit) => say(`limit.${limit.of}`, limit.used, limit.most, limit[limit.of]));
  const hasMoney = packets.length > 0 || Boolean(payout?.deadline);
  return element('article.card', {},
    element('div.title', {}, element('h2', {}, event.name ?? event.event ?? event.build), element('small', {}, zoneOf(timezone))),
    hold && callout('bad', element('b', {}, say('held', moment(hold.at, timezone), hold.reason)), say('hold_is_internal')),
    problems.length > 0 && callout('warn', say('incomplete'), problems.map((problem) => element('small', { lang: 'en' }, problem))),
    hasMoney ? [standing(event), element('div.stats', {}, sums(event))] : problems.length === 0 && element('p.muted', {}, say('no_packets')),
    packets.length > 0 && part('opened', element('small', {}, limits.join(' · ')), table(['packet', 'slot', 'opened_at', '#amount', '#state'], packets)),
    unopened.length > 0 && part('unopened', null, table(['packet', 'slot', 'open_until', '#state'], unopened)),
    orders.length > 0 && part('orders', null, table(['order', 'made', 'concluded', '#amount', '#state'], orders)),
    reviewControls(event));
}

const deletedNote = (/** @type {{ deleted: number }} */ { deleted }) => deleted > 0 && callout('plain', say('deleted_events', deleted));

/** @type {View} */
export const users = {
  role: 'support',
  everyMs: 5_000,
  // A look-up searches every node's journals, so only the sign-in is checked again.
  loaders: [identify],
  draw() {
    const search = element('section.card.search', {}, form('look_up', [field('user')]));
    if (!found) return [search];
    // A node knows a code's user only from an opened packet.
    if (found.found_by === 'code' && found.events.length === 0) {
      return [search, element('h2', { id: 'found' }, say('support_code', found.user)), callout('plain', say('code_without_packets')), deletedNote(found)];
    }
    if (found.found_by === 'packet' && found.events.length === 0) {
      return [search, element('h2', { id: 'found' }, say('packet_id', found.user)), callout('plain', say('packet_unopened'))];
    }
    const isTyped = !['code', 'packet', 'order'].includes(found.found_by);
    if (isTyped && CODE_SHAPE.test(found.user.normalize('NFKC')) && found.events.every(isEmpty)) {
      return [search, element('h2', { id: 'found' }, say('support_code', found.user)), callout('warn', say('code_is_mistyped'))];
    }
    return [
      search,
      element('h2', { id: 'found' }, say('user', found.user)),
      !isTyped && element('p.muted', { id: 'found-by' }, say(`found_by.${found.found_by}`)),
      isTyped && found.events.every(isEmpty) && callout('warn', say('may_be_mistyped')),
      ...found.events.map(eventCard),
      deletedNote(found),
      element('small', {}, say('allowance')),
      element('small', {}, say(found.events.length > 0 ? 'journals_lag' : 'no_event')),
    ];
  },
  actions: {
    look_up: lookUp,
    hold(build) { intent = { build, step: 'hold' }; },
    free(build) { intent = { build, step: 'free' }; },
    cancel() { intent = null; },
    confirm_hold: review,
    confirm_free: review,
  },
};
