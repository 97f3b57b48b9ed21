// An event's files for finance, each under a name that says what it is.
//
// Invariant: a file that was written before the event was finished is marked, on the page and in its saved name.

import { element } from '../../monitor/src/console/draw.js';
import { say } from '../../monitor/src/console/words.js';
import { SLOW_ANSWER_WITHIN_MS, change, read } from '../../office/page/api.js';
import { failure } from '../../office/page/failures.js';
import { badge, button, buttonFor, callout, moment, save, table } from '../../office/page/parts.js';
import { loadBuild, shownBuild, shownEvent } from './books.js';
import { baseName, mayInstruct, section, size } from './formats.js';

/** @import { Actions, EventDetails } from '../../office/page/types.js' */
/** @import { Download, Standing } from './types.js' */

/** @type {[kind: string, name: RegExp][]} In the order of the list. A name is taken without `.sig` and its ending. */
const KINDS = [
  ['orders', /^bank\/orders-(\d+)$/],
  ['winners', /^winners$/],
  ['statement', /^statements\/sponsor-(.+)$/],
  ['ledger', /^ledger$/],
  ['tax', /^tax-(.+)$/],
  ['report', /^report$/],
];
/** @type {Record<string, string | undefined>} */
const FORMATS = { xlsx: 'Excel', csv: 'CSV', json: 'JSON' };

const stemOf = (/** @type {string} */ name) => name.replace(/\.sig$/, '').replace(/\.[^./]+$/, '');
const endingOf = (/** @type {string} */ name) => name.slice(name.lastIndexOf('.') + 1);
const isOrders = (/** @type {Download} */ { name }) => name.startsWith('bank/') && !name.endsWith('.sig');

/**
 * @param {string} name
 * @param {EventDetails} event
 */
function describe(name, event) {
  if (name.endsWith('.hba')) return { rank: KINDS.length, label: say('file.archive'), about: say('file.archive.about') };
  const rank = KINDS.findIndex(([, pattern]) => pattern.test(stemOf(name)));
  if (rank < 0) return { rank: KINDS.length + 1, label: stemOf(name), about: '' };
  const [kind, pattern] = KINDS[rank];
  const key = pattern.exec(stemOf(name))?.[1] ?? '';
  const sponsor = kind === 'statement' && event.sponsors.find((it) => [it.sponsor_label, String(it.sponsor_id)].includes(key))?.sponsor;
  return { rank, label: say(`file.${kind}`, sponsor || key), about: say(`file.${kind}.about`) };
}

/**
 * @param {Download} file
 * @param {string} label
 * @param {string} kind Its class.
 */
function downloadButton({ name, bytes }, label, kind, id = `file-${name.replace(/[^\p{L}\d]+/gu, '-')}`) {
  const control = buttonFor({ id, action: 'download', value: name }, label, kind);
  control.setAttribute('title', `${baseName(name)} · ${size(bytes)}`);
  return control;
}

/**
 * Builds the button for the oldest file of orders that nobody has downloaded, or else the one that asks for a second copy.
 * @param {Standing} standing
 */
export function ordersButton({ files }) {
  const [oldest] = files.filter(isOrders).sort((one, other) => one.made_ms - other.made_ms);
  if (oldest) return downloadButton(oldest, say('do.download_orders'), '', 'download_orders');
  return mayInstruct() && buttonFor({ id: 'ask-export_again', action: 'ask', value: 'export_again' }, say('ask.export_again'), 'quiet');
}

/**
 * @param {Download[]} files The forms of one document, with its signature.
 * @param {EventDetails} event
 */
function row(files, event) {
  const [{ name, made_ms, is_provisional }] = files;
  const { label, about } = describe(name, event);
  const formatOf = (/** @type {Download} */ file) => FORMATS[endingOf(file.name)] ?? say(['sig', 'html'].includes(endingOf(file.name)) ? `format.${endingOf(file.name)}` : 'do.fetch');
  return [
    [`${label} `, is_provisional && badge('warn', say('provisional')), element('small', {}, about)],
    moment(made_ms, event.timezone),
    element('div.controls', {}, files.map((file) => downloadButton(file, `↓ ${formatOf(file)}`, 'quiet'))),
  ];
}

/** @param {{ event: EventDetails, standing: Standing }} shown */
export function downloads({ event, standing: { files, is_writing, writing_error } }) {
  const stems = [...new Set(files.map(({ name }) => stemOf(name)))];
  const documents = stems.map((stem) => files.filter(({ name }) => stemOf(name) === stem));
  documents.sort(([one], [other]) => describe(one.name, event).rank - describe(other.name, event).rank);
  const canWrite = !['deleting', 'deleted'].includes(event.state);
  return section('files', is_writing ? element('small.busy', {}, say('writing')) : canWrite && button('write_files', 'quiet'),
    writing_error && failure(writing_error, { timezone: event.timezone }),
    files.some(({ is_provisional }) => is_provisional) && callout('warn', say('about_provisional')),
    documents.length > 0 ? table(['file', 'written', '#download'], documents.map((forms) => row(forms, event))) : element('p.muted', {}, say('no_files')));
}

/** @type {Actions} */
export const downloadActions = {
  async download(name) {
    const shown = shownEvent();
    if (!shown) return;
    const { event, standing } = shown;
    const mark = standing.files.find((file) => file.name === name)?.is_provisional ? `-${say('provisional')}` : '';
    const savedAs = `${event.event ?? event.build}-${describe(name, event).label}${mark}${name.slice(stemOf(name).length)}`;
    const content = await read(`desk/events/${event.build}/download`, { name }, { wantsFile: true, withinMs: SLOW_ANSWER_WITHIN_MS });
    // Programs read the archive and the signed files, and their manuals use these names.
    save(/\.(hba|json|json\.sig)$/.test(name) ? baseName(name) : savedAs.replaceAll(' · ', '-'), content);
    if (name.startsWith('bank/')) await loadBuild(event.build);
  },
  async write_files() {
    await change(`desk/events/${shownBuild()}/files`, {});
    await loadBuild(shownBuild());
  },
};
