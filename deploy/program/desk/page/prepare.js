// Preparing an event: the template, a draft's files, what the treasury finds in them, and the request to launch.
//
// Invariant: after a change of a draft's files, nothing of the earlier check stays on the screen.

import { element } from '../../monitor/src/console/draw.js';
import { say } from '../../monitor/src/console/words.js';
import { Refusal, SLOW_ANSWER_WITHIN_MS, change, hasRole, read } from '../../office/page/api.js';
import { nameOf } from '../../office/page/event.js';
import { figureLine, warnings } from '../../office/page/figures.js';
import {
  REASON_CHARS_MAX, badge, button, buttonFor, callout, field, form, moment, nothing, reasonField, save, table, zoneOf,
} from '../../office/page/parts.js';
import { go, place, redraw, reread } from '../../office/page/place.js';
import { planParts } from '../../office/page/plan.js';
import { books } from './books.js';
import { baseName, hasPasskey, language, mayInstruct, needsPasskey, optional, section, size, worded } from './formats.js';
import { choosePreview, detailsOf, lateSlots, previews } from './sketch.js';
import { checkSizes, filesIn, newDraft, pathOf, propose, upload } from './uploads.js';

/** @import { Person, View } from '../../office/page/types.js' */
/** @import { Draft, DraftHead, Finding, Sketch, Upload } from './types.js' */
/** @import { Named } from './uploads.js' */

const WORKBOOKS = ['.xlsx', '.xlsm', '.xls', '.ods'];
const PICTURES = ['.png', '.jpg', '.jpeg', '.gif', '.webp', '.svg'];
const DELAY_MINUTES_MAX = 24 * 60;
const SLOW = { withinMs: SLOW_ANSWER_WITHIN_MS };

/** @type {DraftHead[] | null} */
let heads = null;
/** @type {Draft | null} The last one that was read. */
let draft = null;
/** @type {Set<string>} Ids of drafts that the treasury does not have. */
const missing = new Set();
/** Number of changes so far, and its value when the draft was read. */
let changes = 0;
let checked = 0;
let isChanging = false;
/** The words for the upload that is under way. */
let sending = '';
let asksToDelete = false;
let hasCopied = false;

const draftId = () => place().item;
const hasEnding = (/** @type {string} */ name, /** @type {string[]} */ endings) => endings.some((ending) => name.toLowerCase().endsWith(ending));
/** Returns the running event whose plan has the same id. */
const amended = (/** @type {Sketch} */ { inputs }) => running().find(({ event }) => event === inputs.event);
const running = () => (books.events ?? []).filter(({ state }) => ['open', 'paused'].includes(state));
const wasCancelled = (/** @type {{ state: string, credited_fen: number }} */ { state, credited_fen }) => ['refunded', 'deleting', 'deleted'].includes(state) && credited_fen === 0;
/** Returns the event, running or past, that has a plan's id. */
const namesake = (/** @type {Sketch} */ { inputs }) => books.events?.find((it) => it.event === inputs.event && !wasCancelled(it));
/** Returns the past event that has a plan's id, and so keeps it from being launched. */
const pastOf = (/** @type {Sketch} */ plan) => (amended(plan) ? undefined : namesake(plan));

async function loadHeads() {
  if (!draftId() && hasPasskey()) heads = await read('desk/drafts');
}

async function loadDraft() {
  const id = draftId();
  const before = changes;
  if (!id || isChanging || missing.has(id)) return;
  const answer = await read(`desk/drafts/${id}`, undefined, SLOW).catch((refusal) => {
    if (refusal.code !== 'not_found') throw refusal;
    missing.add(id);
  });
  if (before !== changes || id !== draftId()) return void setTimeout(reread);
  draft = answer ?? null;
  checked = before;
}

/** @param {() => Promise<void>} step Changes the draft's files. */
async function changing(step) {
  changes += 1;
  isChanging = true;
  try {
    await step();
  } finally {
    isChanging = false;
    sending = '';
  }
}

/** @param {Named[]} files */
async function send(files) {
  if (files.length === 0) return;
  checkSizes(files);
  await changing(async () => {
    const id = draftId() || (await newDraft('plan'));
    go('prepare', id);
    for (const [at, named] of files.entries()) {
      sending = say('sending', baseName(named.name), at + 1, files.length);
      redraw();
      await upload(id, named);
    }
  });
}

/** @param {File[]} files The workbook and the brand's pictures. */
function sendPlan(files) {
  const other = files.find(({ name }) => !hasEnding(name, [...WORKBOOKS, ...PICTURES]));
  if (other) throw new Refusal('other_kind', { fields: { file: other.name } });
  if (files.filter(({ name }) => hasEnding(name, WORKBOOKS)).length > 1) throw new Refusal('two_workbooks');
  return send(files.map((file) => ({ name: file.name, file })));
}

/** @param {File[]} files Sponsors' pictures and videos, or the folder of one H5 page. */
function sendPages(files) {
  // Finder and Explorer leave such files in every folder.
  const isLitter = (/** @type {File} */ { name }) => /(^|\/)(\.|Thumbs\.db$|desktop\.ini$)/.test(name);
  return send(files.filter((file) => !isLitter(file)).map((file) => ({ name: `pages/${file.name}`, file })));
}

function dropZone() {
  const input = element('input', { id: 'upload', type: 'file', multiple: '', accept: [...WORKBOOKS, ...PICTURES].join(), 'data-action': 'upload' });
  return element('label.drop', {}, input, element('b', {}, say(draftId() ? 'drop_more' : 'drop')), element('small', {}, say(draftId() ? 'drop_more_hint' : 'drop_hint')));
}

function pageControls() {
  /** @type {(id: string, kind: Record<string, string>) => Element} */
  const chooser = (id, kind) =>
    element('label.chooser', {}, element('input', { id, type: 'file', 'data-action': 'upload_pages', ...kind }), say(`do.${id}`));
  return element('div.title', {}, element('small.wide', {}, say('pages_hint')), chooser('upload_pages', { multiple: '' }), chooser('upload_folder', { webkitdirectory: '' }));
}

function overview() {
  const rows = (heads ?? []).map(({ id, workbook, made_by, made_ms }) =>
    [element('a', { id: `draft-${id}`, href: `#prepare/${id}` }, workbook ?? say('no_workbook')), made_by, moment(made_ms, undefined)]);
  const [event] = running();
  return [
    optional(event && callout('plain', element('b', { id: 'how-to-amend' }, say('to_amend', nameOf(event))), say('how_to_amend', event.event ?? ''))),
    element('div.pair', {},
      section('get-template', null, element('p.muted', {}, say('about_template')), element('div.buttons', {}, button('template', 'primary'))),
      section('new-draft', null, dropZone())),
    rows.length > 0 && section('drafts', null, table(['workbook', 'made_by', '#made_at'], rows)),
    !hasPasskey() && needsPasskey('drafts'),
  ];
}

/**
 * @param {Upload} upload
 * @param {number} at
 */
function fileRow({ name, slot, bytes, by, at_ms }, at) {
  const kind = slot ?? (name.startsWith('pages/') ? 'page' : 'picture');
  const control = (/** @type {string} */ action) => buttonFor({ id: `${action}-${slot ?? at}`, action, value: name }, say(`do.${action}`), 'quiet');
  return [
    [name.replace(/^pages\//, ''), element('small', {}, `${say(`upload.${kind}`)} · ${size(bytes)}`)],
    `${by} · ${moment(at_ms, undefined)}`,
    element('div.controls', {}, hasPasskey() && control('fetch'), control('remove')),
  ];
}

/** @param {Finding} finding */
function findingItem({ cell, line, message, hint }) {
  const where = cell ?? (line ? say('line', line) : null);
  return element('li', {}, where && element('code', {}, where), element('div', {}, worded(message), hint && worded(hint) && element('small', {}, worded(hint))));
}

/** @param {Draft | null} shown `null` while the files are being checked. */
function verdict(shown) {
  if (!shown) return section('check', null, element('p.busy', {}, sending || say('checking')));
  if (!shown.inspection) return section('check', null, callout('warn', say('upload_workbook')));
  const { findings, warnings: doubts, plan } = shown.inspection;
  const isSound = findings.length === 0;
  const past = isSound && plan && pastOf(plan);
  if (past) return section('check', badge('plain', say('has_run')), callout('plain', element('b', {}, say('event_has_run', nameOf(past), plan.inputs.event)), say('needs_new_id')));
  return section('check', badge(isSound ? 'good' : 'bad', say(isSound ? 'sound' : 'unsound')),
    isSound ? callout('good', say('no_findings')) : callout('bad', element('b', {}, say('findings', findings.length)), say('fix_findings')),
    isSound && plan && !amended(plan) && lateSlots(plan),
    !isSound && element('ul.findings.bad', { id: 'findings' }, findings.map(findingItem)),
    doubts.length > 0 && [callout('warn', say('doubts', doubts.length)), element('ul.findings.warn', { id: 'doubts' }, doubts.map(findingItem))]);
}

/**
 * @param {Sketch} plan
 * @param {Person} person
 */
function request(plan, person) {
  const event = amended(plan);
  const kind = event ? 'amend' : 'launch';
  const [other] = running();
  const pending = books.cases?.find(({ action, state }) => action.kind === kind && ['waiting', 'running', 'postponed'].includes(state));
  const content = () => {
    if (!hasRole('treasurer')) return [element('p', {}, say(`hand_over.${kind}`)), element('div.buttons', {}, button(hasCopied ? 'link_copied' : 'copy_link', 'primary'))];
    if (!mayInstruct()) return needsPasskey('requests');
    if (pending) return callout('warn', say('already_asked', pending.asked_by), element('a', { id: 'to-request', href: `#requests/${pending.id}` }, say('do.see_request')));
    if (event) return form('amend', [element('p', {}, say('about_amend', nameOf(event))), reasonField({ name: 'reason' }, 'amend_reason')]);
    return form('launch', [
      other && callout('warn', say('other_running', nameOf(other))),
      element('p', {}, say(person.backend ? 'about_launch' : 'about_launch_by_hand')),
      person.backend && field('delay', { name: 'delay', type: 'number', min: 0, max: DELAY_MINUTES_MAX, value: 0 }),
      field('remark', { name: 'reason', required: null, maxlength: REASON_CHARS_MAX }),
    ]);
  };
  return section(`ask-${kind}`, null, content());
}

/** @param {Sketch} plan */
function planCard(plan) {
  // The check has listed those, with their cells.
  const details = { ...detailsOf(plan), input_warnings: [] };
  const whyNoSums = namesake(plan) && say(amended(plan) ? 'sums_in_request' : 'sums_in_event');
  return element('article.card.request', { id: 'plan' },
    element('div.title', {}, element('h2', {}, plan.name), element('small', {}, `${say('fact.event')} ${plan.inputs.event} · ${zoneOf(plan.timezone)}`)),
    warnings(details),
    element('div', {}, details.steps.flatMap(({ figures }) => figures.map((figure) => figureLine(figure, plan.timezone)))),
    planParts(details, 'workbook', whyNoSums));
}

/** @param {Person} person */
function draftView(person) {
  const known = draft?.id === draftId() ? draft : null;
  // What a plan means depends on the events that there are.
  const current = checked === changes && books.events ? known : null;
  const plan = current?.inspection?.plan;
  const isSound = current?.inspection?.findings.length === 0;
  const files = [...(known?.files ?? [])].sort((one, other) => Number(Boolean(other.slot)) - Number(Boolean(one.slot)));
  return [
    element('div.title', { id: 'draft-title' },
      element('div', {}, element('a', { id: 'all-drafts', href: '#prepare' }, say('all_drafts')), element('h2', {}, known ? say('draft_of', known.made_by) : say('draft'))),
      buttonFor({ id: 'share', action: 'copy_link', value: '' }, say(hasCopied ? 'do.link_copied' : 'do.copy_link'), 'quiet'),
      button('delete_draft', 'quiet')),
    optional(asksToDelete && element('section.card.asking', {}, form('confirm_delete', [element('p', {}, say('about_delete'))], button('cancel')))),
    section('uploads', null, optional(files.length > 0 && table(['file', 'uploaded', '#controls'], files.map(fileRow))), dropZone(), pageControls()),
    verdict(current),
    optional(plan && planCard(plan)),
    optional(current?.previews && element('div.card', {}, previews(current.previews, !(plan && namesake(plan)), 'page'))),
    optional(plan && isSound && !pastOf(plan) && request(plan, person)),
  ];
}

async function copyLink() {
  await navigator.clipboard.writeText(location.href);
  hasCopied = true;
}

/** @type {View} */
export const prepare = {
  role: 'marketing',
  everyMs: 5_000,
  loaders: [loadHeads, loadDraft],
  enter() {
    asksToDelete = false;
    hasCopied = false;
  },
  draw(person) {
    if (!draftId()) return overview();
    if (missing.has(draftId())) return [nothing('draft_gone'), element('a', { id: 'all-drafts', href: '#prepare' }, say('all_drafts'))];
    return draftView(person);
  },
  actions: {
    async template() {
      save(say('name.template'), await read('desk/template', { language: language() }, { wantsFile: true }));
    },
    upload: (_, fields) => sendPlan(filesIn(fields, 'files')),
    upload_pages: (_, fields) => sendPages(filesIn(fields, 'files')),
    remove: (name) => changing(() => change(pathOf(draftId(), name), undefined, { method: 'DELETE' })),
    async fetch(name) {
      save(baseName(name), await read(`desk/drafts/${draftId()}/download`, { name }, { ...SLOW, wantsFile: true }));
    },
    preview: choosePreview,
    copy_link: copyLink,
    link_copied: copyLink,
    delete_draft() { asksToDelete = true; },
    cancel() { asksToDelete = false; },
    async confirm_delete() {
      const id = draftId();
      await change(`desk/drafts/${id}`, undefined, { method: 'DELETE' });
      heads = heads?.filter((head) => head.id !== id) ?? null;
      go('prepare');
    },
    launch: (_, fields) => propose({ kind: 'launch', delay_minutes: Number(fields.get('delay')) }, draftId(), fields),
    async amend(_, fields) {
      const plan = draft?.inspection?.plan;
      if (plan) await propose({ kind: 'amend', build: amended(plan)?.build }, draftId(), fields);
    },
  },
};
