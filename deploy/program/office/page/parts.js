// The elements and formats that all of the office's views use.

import { element } from '../../monitor/src/console/draw.js';
import { clockOf, say, yuan } from '../../monitor/src/console/words.js';

/** @import { Attributes, Child } from '../../monitor/src/console/draw.js' */
/** @typedef {'good' | 'warn' | 'bad' | 'plain'} Tone */

export const REASON_CHARS_MAX = 200;
/** Time in which a browser has begun to save a file. */
const SAVED_WITHIN_MS = 60_000;

/** @param {number} fen */
export function money(fen) {
  return `¥${yuan(fen)}`;
}

/** @type {Map<string | undefined, Intl.DateTimeFormat>} By time zone. Making one costs far more than using it. */
const momentFormats = new Map();

/**
 * Returns the event's time zone, or without an event the reader's.
 * @param {string | undefined} timezone
 */
export function zoneOf(timezone) {
  return clockOf(timezone ?? new Intl.DateTimeFormat().resolvedOptions().timeZone).timeZone;
}

/**
 * Formats a moment as `2027-02-05 20:00`, with seconds unless they are zero.
 * @param {number | string | null | undefined} at
 * @param {string | undefined} timezone
 */
export function moment(at, timezone) {
  if (at === null || at === undefined) return '–';
  // Sweden writes dates as ISO 8601 does.
  const format = momentFormats.get(timezone) ?? new Intl.DateTimeFormat('sv-SE', { timeZone: zoneOf(timezone), dateStyle: 'short', timeStyle: 'medium' });
  momentFormats.set(timezone, format);
  const date = new Date(at);
  return Number.isNaN(date.getTime()) ? '–' : format.format(date).replace(/:00$/, '');
}

/**
 * Says a code of the node in words, or returns `otherwise` if the page is older than the code.
 * @param {string} kind
 * @param {string} code
 */
export function sayCode(kind, code, otherwise = code) {
  const key = `${kind}.${code}`;
  return say(key) === key ? otherwise : say(key);
}

/**
 * Translates the names under which the installer, the treasury and the recovery key act. Others stay as they are.
 * @param {string} name
 */
export function actor(name) {
  return sayCode('actor', name);
}

/**
 * @param {Tone} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return element(`span.pill.${tone}`, {}, text);
}

/**
 * @param {Tone} tone
 * @param {(Child | Child[])[]} content
 */
export function callout(tone, ...content) {
  return element(`div.callout.${tone}`, {}, ...content);
}

/**
 * @param {string} action Also its id, and the key of its label.
 * @param {string} kind Its class.
 */
export function button(action, kind = '') {
  return element(`button.action.${kind}`, { id: action, type: 'button', 'data-action': action }, say(`do.${action}`));
}

/**
 * Builds one of several buttons that have the same action.
 * @param {{ id: string, action: string, value: string }} control
 * @param {string} label
 * @param {string} kind Its class.
 */
export function buttonFor({ id, action, value }, label, kind = '') {
  return element(`button.action.${kind}`, { id, type: 'button', 'data-action': action, 'data-value': value }, label);
}

/**
 * Builds a form whose action gets the text of its `field`.
 * @param {string} action
 * @param {Child[]} content
 * @param {Child} [other] A second button.
 */
export function form(action, content, other) {
  return element('form', { id: `${action}-form`, 'data-submit': action }, content,
    element('div.buttons', {}, element('button.action.primary', { id: action }, say(`do.${action}`)), other));
}

/**
 * @param {string} id Also the key of its label.
 * @param {Attributes} attributes
 */
export function field(id, attributes = {}) {
  const plain = { required: '', autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' };
  const hint = sayCode('hint', id, '');
  return element('label', {}, say(`field.${id}`), element('input', { id, name: 'value', ...plain, ...attributes }), hint && element('small', {}, hint));
}

/**
 * @param {Attributes} attributes
 * @param {string} label The key of its label.
 */
export function reasonField(attributes = {}, label = 'reason') {
  return field(label, { id: 'reason', maxlength: REASON_CHARS_MAX, pattern: '.*\\S.*', ...attributes });
}

/**
 * @param {string} key
 * @param {string} value
 */
export function fact(key, value) {
  return element('div', {}, element('dt', {}, say(`fact.${key}`)), element('dd', {}, value));
}

/**
 * @param {string} id Also the key of its heading.
 * @param {Child} note
 * @param {(Child | Child[])[]} content
 */
export function part(id, note, ...content) {
  return element('section.part', { 'data-part': id },
    element('div.title', {}, element('h3', {}, say(`part.${id}`)), note), ...content);
}

/**
 * @param {string} id Also the key of its label.
 * @param {string} value
 * @param {Child} [note]
 */
export function stat(id, value, note) {
  return element('div.stat', { 'data-stat': id }, element('span.muted', {}, say(`stat.${id}`)), element('b', {}, value), element('small', {}, note));
}

/**
 * Builds a table. On a phone each row becomes a list.
 * @param {string[]} columns Keys of the heads. A leading `#` aligns a column's figures.
 * @param {(Child | Child[])[][]} rows
 * @param {{ rowAttributes?: Attributes[], foot?: Child[] }} more
 */
export function table(columns, rows, { rowAttributes = [], foot } = {}) {
  const heads = columns.map((column) => ({ kind: column.startsWith('#') ? 'number' : '', label: say(`column.${column.replace('#', '')}`) }));
  /** @type {(content: Child | Child[], at: number) => Element} */
  const cell = (content, at) => element(`td.${heads[at].kind}`, { 'data-label': heads[at].label }, element('div', {}, content));
  return element('table.sheet', {},
    element('thead', {}, element('tr', {}, heads.map(({ kind, label }) => element(`th.${kind}`, { scope: 'col' }, label)))),
    element('tbody', {}, rows.map((row, at) => element('tr', rowAttributes[at] ?? {}, row.map(cell)))),
    foot && element('tfoot', {}, element('tr', {}, foot.map(cell))));
}

/**
 * Hands a file to the browser's downloads.
 * @param {string} name
 * @param {Blob} content
 */
export function save(name, content) {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(content);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), SAVED_WITHIN_MS);
}

/** @param {string} key */
export function nothing(key) {
  return element('p.card.empty', {}, say(key));
}
