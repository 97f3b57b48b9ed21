// The forms with which a treasurer asks for a step of an event's money. Each ends in a card that she confirms.
//
// Invariant: a form belongs to the event for which it was opened.
//
// Not here: launching and amending, which need a draft (`prepare.js`).

import { element } from '../../monitor/src/console/draw.js';
import { say, yuan } from '../../monitor/src/console/words.js';
import { change } from '../../office/page/api.js';
import { REASON_CHARS_MAX, button, callout, field, form, reasonField, sayCode } from '../../office/page/parts.js';
import { go, place } from '../../office/page/place.js';
import { loadBuild, shownBuild, shownEvent, stepsOf } from './books.js';
import { cutSlots } from './terms.js';
import { checkSizes, filesIn, newDraft, propose, upload } from './uploads.js';

/** @import { Child } from '../../monitor/src/console/draw.js' */
/** @import { Actions } from '../../office/page/types.js' */
/** @import { Refund, Wish } from './types.js' */

const BANK_SLOTS = ['payees', 'results', 'profile'];
/** Yuan with at most two decimals, and perhaps with commas between the thousands. */
const YUAN = '\\s*(\\d+|\\d{1,3}(,\\d{3})+)(\\.\\d{1,2})?\\s*';
const GRACE_MINUTES_MAX = 7 * 24 * 60;

/** @type {{ kind: string, build: string, refund?: Refund } | null} */
let asking = null;

/** @type {(slot: string, isRequired?: boolean) => Element} */
const fileField = (slot, isRequired) => field(slot, { name: slot, type: 'file', required: isRequired ? '' : null });
const checkbox = (/** @type {string} */ id) => element('label.tick', {}, element('input', { id, name: id, type: 'checkbox' }), say(`field.${id}`));
const remark = () => field('remark', { name: 'reason', required: null, maxlength: REASON_CHARS_MAX });

/**
 * @param {string} kind
 * @param {Refund} refund
 */
function entryFields(kind, { sponsor, accounts, due_fen }) {
  return [
    element('p', {}, element('b', {}, sponsor), ' · ', say('due_to', `¥${yuan(due_fen)}`, accounts?.map((it) => sayCode('batch', it)).join(', ') || '–')),
    field('yuan', { name: 'yuan', inputmode: 'decimal', pattern: YUAN }),
    field(kind === 'transferred' ? 'reference' : 'memo', { name: 'reference', pattern: '.*\\S.*' }),
  ];
}

/**
 * @param {NonNullable<typeof asking>} asked
 * @returns {Child[]}
 */
function fieldsOf({ kind, build, refund }) {
  if (refund) return [...entryFields(kind, refund), remark()];
  switch (kind) {
    case 'finish':
      return [cutSlots(build), field('grace', { name: 'grace', type: 'number', min: 0, max: GRACE_MINUTES_MAX, required: null, placeholder: say('as_planned') }), remark()];
    case 'export':
      return [callout('warn', say('only_once')), fileField('payees'), fileField('profile'), checkbox('as_csv'), remark()];
    case 'export_again':
      return [callout('bad', say('second_copy')), field('file_number', { name: 'number', type: 'number', min: 1 }), reasonField({ name: 'reason' })];
    case 'import':
      return [fileField('results', true), fileField('profile'), checkbox('corrects'), remark()];
    case 'resume_payouts':
      return [reasonField({ name: 'reason' })];
    default:
      return [remark()];
  }
}

/**
 * @param {NonNullable<typeof asking>} asked
 * @param {FormData} fields
 * @returns {Wish}
 */
function wishOf({ kind, build, refund }, fields) {
  const text = (/** @type {string} */ name) => String(fields.get(name) ?? '').trim();
  if (refund) {
    const entry = { sponsor: refund.sponsor_label ?? String(refund.sponsor_id), reference: text('reference'), yuan: text('yuan').replaceAll(',', '') };
    return { kind, build, entry };
  }
  if (kind === 'finish') return { kind, build, grace_minutes: text('grace') === '' ? null : Number(text('grace')) };
  if (kind === 'export') return { kind, build, as_csv: fields.has('as_csv') };
  if (kind === 'export_again') return { kind, build, number: Number(text('number')) };
  if (kind === 'import') return { kind, build, corrects: fields.has('corrects') };
  if (kind === 'paid_by_hand') return { kind, build, list: shownEvent()?.standing.remains.open_list };
  return { kind, build };
}

/**
 * Uploads a form's files, and returns their draft; `null` if it has none.
 * @param {FormData} fields
 */
async function bankDraft(fields) {
  const files = BANK_SLOTS.flatMap((slot) => filesIn(fields, slot).map((file) => ({ name: `${slot}/${file.name}`, file })));
  if (files.length === 0) return null;
  checkSizes(files);
  const draft = await newDraft('bank');
  for (const named of files) await upload(draft, named);
  return draft;
}

/**
 * Opens a form for the event that is shown.
 * @param {string} kind
 * @param {Refund} [refund]
 */
export function ask(kind, refund) {
  const build = shownBuild();
  if (place().tab !== 'progress') go('progress');
  asking = { kind, build, refund };
}

export function closeForm() {
  asking = null;
}

export function wishForm() {
  if (asking?.build !== shownBuild()) return null;
  const { kind, refund } = asking;
  const [step] = stepsOf(kind);
  const content = kind === 'pause_payouts'
    ? form('confirm_pause_payouts', [reasonField()], button('cancel'))
    : form('propose', fieldsOf(asking), button('cancel'));
  // The id differs for each form, so that none inherits another's texts.
  return element('section.card.asking', { id: `asking-${kind}${refund ? `-${refund.sponsor_id}` : ''}` },
    element('div', {}, element('h3', {}, sayCode('step', step)), element('p.muted', {}, sayCode('effect', step, ''))), content);
}

/** @type {Actions} */
export const wishActions = {
  cancel: closeForm,
  async propose(_, fields) {
    if (asking) await propose(wishOf(asking, fields), await bankDraft(fields), fields);
  },
  async confirm_pause_payouts(reason) {
    if (!asking) return;
    const { build } = asking;
    await change(`desk/events/${build}/pause`, { reason: reason.trim() });
    closeForm();
    await loadBuild(build);
  },
};
