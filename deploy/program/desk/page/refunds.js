// What finance has to transfer to each sponsor of a finished event, with the buttons that book it.
//
// Invariant: the statement is costly, so it is read only when the sum to transfer has changed, or on request. A
// statement of an earlier sum is never shown.

import { element } from '../../monitor/src/console/draw.js';
import { say } from '../../monitor/src/console/words.js';
import { Refusal } from '../../office/page/api.js';
import { failure } from '../../office/page/failures.js';
import { badge, button, buttonFor, callout, money, sayCode, table } from '../../office/page/parts.js';
import { readRefunds, shownBuild, shownEvent } from './books.js';
import { mayInstruct, section } from './formats.js';
import { ask } from './wishes.js';

/** @import { Actions } from '../../office/page/types.js' */
/** @import { Refund, Refunds } from './types.js' */

/** @type {{ version: string, answer: Refunds | Refusal } | null} */
let last = null;

/** Returns a text that changes with the statement; empty if there is none to show. */
function version() {
  const shown = shownEvent();
  return shown?.event.state === 'refunded' && mayInstruct() ? `${shown.event.build} ${shown.standing.remains.to_transfer_fen}` : '';
}

const current = () => (last?.version === version() ? last.answer : null);

export async function loadRefunds() {
  const wanted = version();
  if (!wanted || current()) return;
  last = { version: wanted, answer: await readRefunds(shownBuild()).catch((refusal) => refusal) };
}

/** @param {Refund} refund */
function row({ sponsor_id, sponsor, accounts, transferred_fen, taken_back_fen, due_fen }) {
  const control = (/** @type {string} */ action) => buttonFor({ id: `${action}-${sponsor_id}`, action, value: String(sponsor_id) }, say(`do.${action}`), 'quiet');
  return [
    [sponsor, element('small', {}, accounts?.map((account) => sayCode('batch', account)).join(', '))],
    money(transferred_fen),
    money(taken_back_fen),
    element('b', {}, money(due_fen)),
    due_fen > 0 ? element('div.controls', {}, control('transferred'), control('take_back')) : badge('good', say('nothing_due')),
  ];
}

export function refunds() {
  if (!version()) return null;
  const answer = current();
  if (!answer) return section('refunds', null, element('p.busy', {}, say('reading_refunds')));
  if (answer instanceof Refusal) return section('refunds', button('read_refunds', 'quiet'), failure(answer));
  return section('refunds', null,
    element('p.muted', {}, say('about_refunds')),
    answer.may_lack_entries && callout('warn', say('may_lack_entries')),
    answer.sponsors.some(({ accounts }) => (accounts?.length ?? 0) > 1) && callout('warn', say('several_accounts')),
    table(['sponsor_account', '#transferred', '#taken_back', '#due', '#controls'], answer.sponsors.map(row)));
}

/**
 * @param {string} kind
 * @param {string} id
 */
function askFor(kind, id) {
  const answer = current();
  const refund = answer instanceof Refusal ? undefined : answer?.sponsors.find(({ sponsor_id }) => String(sponsor_id) === id);
  if (refund) ask(kind, refund);
}

/** @type {Actions} */
export const refundActions = {
  read_refunds() { last = null; },
  transferred: (id) => askFor('transferred', id),
  take_back: (id) => askFor('take_back', id),
};
