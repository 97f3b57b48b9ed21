// The treasurers' view: each request in words and figures, to approve or decline.
//
// Invariant: only the treasurer replaces the request on the screen, so a new one cannot slip under a click.

import { element } from '../../monitor/src/console/draw.js';
import { say } from '../../monitor/src/console/words.js';
import { Refusal, change, read } from './api.js';
import { isIncomplete, stepItem, warnings } from './figures.js';
import { badge, button, callout, field, form, moment, nothing, sayCode, zoneOf } from './parts.js';
import { planParts } from './plan.js';

/** @import { Tone } from './parts.js' */
/** @import { Approval, Person, View } from './types.js' */

const SHORT_ID_DIGITS = 8;
const RENEW_WITHIN_MS = 14 * 86_400_000;
const REASON_CHARS_MAX = 200;
/** @type {Record<string, Tone | undefined>} */
const TONES = { waiting: 'warn', approved: 'good', in_use: 'good', declined: 'bad' };

/** @type {Record<string, Approval> | null} */
let all = null;
/** @type {Record<string, { role: string, expires_ms: number }>} */
let people = {};
let selected = '';
let showsWording = false;
/** @type {'approve' | 'decline' | null} The decision that awaits its confirmation. */
let intent = null;
/** Number of decisions so far. A list that was asked for before one is out of date. */
let decisions = 0;

/** Lists the requests: those that wait first, and then the newest. */
function sorted() {
  const waits = (/** @type {Approval} */ request) => Number(request.state === 'waiting');
  return Object.entries(all ?? {}).sort(([, one], [, other]) => waits(other) - waits(one) || other.asked_ms - one.asked_ms);
}

/**
 * Returns the time zone of a request's event. One without an event takes that of the others in the list.
 * @param {Approval} request
 */
function timezoneOf(request) {
  return [request, ...Object.values(all ?? {})].find(({ details }) => details?.event)?.details?.event?.timezone;
}

async function load() {
  const before = decisions;
  const answer = await read('v1/approvals');
  if (before === decisions) all = answer;
  selected ||= sorted()[0]?.[0] ?? '';
}

/**
 * @param {string} path
 * @param {object} body
 */
async function decide(path, body) {
  const decided = await change(path, body);
  decisions += 1;
  all = { ...all, [selected]: { ...all?.[selected], ...decided } };
  intent = null;
}

const figuresOf = (/** @type {Approval | undefined} */ request) => request?.details?.steps.flatMap((step) => step.figures) ?? [];

/**
 * Returns the code that an invited treasurer has to tell the approver, who may not read it here.
 * @param {Approval | undefined} request
 */
function secretCode(request) {
  const figures = figuresOf(request);
  const isInvited = figures.some(({ name }) => name === 'invited_by');
  return isInvited ? figures.find(({ name }) => name === 'check_code')?.text : undefined;
}

const hexDigits = (/** @type {string} */ text) => text.toLowerCase().replace(/[^0-9a-f]/g, '');
const stateBadge = (/** @type {Approval} */ { state, details }) => badge(TONES[state] ?? 'plain', sayCode('request', details?.is_overtaken ? 'overtaken' : state));

/** @param {Approval} request */
function heading({ details }) {
  const kinds = details?.steps.map(({ kind }) => kind) ?? [];
  if (kinds.length > 1 && kinds.includes('refund')) return say('step.finish');
  return sayCode('step', kinds[0] ?? 'other');
}

/** @param {[string, Approval]} entry */
function listItem([id, request]) {
  const event = request.details?.event;
  const attributes = { id: `request-${id}`, 'data-action': 'select', 'data-value': id, 'data-state': request.state, 'aria-current': String(id === selected) };
  return element('button.item', attributes,
    element('span.title', {}, element('b', {}, heading(request)), stateBadge(request)),
    element('span', {}, event?.name ?? figuresOf(request)[0]?.text),
    element('small', {}, `${request.asked_by} · ${moment(request.asked_ms, timezoneOf(request))}`));
}

/**
 * @param {Approval} request
 * @param {Person} person
 */
function decision(request, person) {
  const { state, declined, approved_by, asked_by } = request;
  const isLive = ['waiting', 'approved'].includes(state) || (state === 'in_use' && Boolean(request.agenda));
  if (declined) return [callout('bad', say('declined_by', declined.by, declined.reason))];
  if (request.details?.is_overtaken) return [callout('warn', say('overtaken'))];
  if (isLive && intent === 'decline') {
    const limit = state === 'in_use' && callout('warn', say('payments_go_on'));
    return [form('confirm_decline', [limit, field('reason', { maxlength: REASON_CHARS_MAX })], button('cancel'))];
  }
  if (state !== 'waiting') return [approved_by && callout('good', say('approved_by', approved_by)), isLive && button('withdraw')];
  if (asked_by === person.name) return [element('p.muted', {}, say('your_own')), button('withdraw')];
  if (intent === 'approve') {
    const promise = element('p', {}, say('you_approve', heading(request), person.name));
    return [form('confirm_approve', [promise, secretCode(request) && field('check_code')], button('cancel'))];
  }
  return [button('approve', 'primary'), button('decline')];
}

/**
 * Shows the sentence that the cluster has recorded: on demand, or always if the figures leave something out.
 * @param {Approval} request
 */
function wording(request) {
  // It contains the check code.
  if (secretCode(request)) return null;
  const steps = request.details?.steps ?? [];
  const isNeeded = steps.length === 0 || steps.some(isIncomplete);
  return element('div.part', {},
    element('div.title', {}, element('small', {}, say('deed', zoneOf(timezoneOf(request)))), !isNeeded && button('wording', 'quiet')),
    (isNeeded || showsWording) && element('p.deed', { lang: 'en' }, request.deed));
}

/**
 * @param {Approval} request
 * @param {Person} person
 */
function card(request, person) {
  const { details } = request;
  const timezone = timezoneOf(request);
  const steps = details?.steps ?? [];
  /** @type {(key: string, value: string) => Element} */
  const fact = (key, value) => element('div', {}, element('dt', {}, say(`fact.${key}`)), element('dd', {}, value));
  return element('article.card.request', { id: `shown-${selected}`, 'data-state': request.state },
    element('div.title', {}, element('h2', {}, heading(request), details?.event && ` · ${details.event.name}`), stateBadge(request)),
    element('dl.facts', {},
      fact('asked_by', request.asked_by),
      fact('asked', moment(request.asked_ms, timezone)),
      fact('expires', moment(request.expires_ms, timezone)),
      details?.event && fact('event', details.event.id),
      fact('id', selected.slice(0, SHORT_ID_DIGITS))),
    request.reason && element('dl.reason', {}, fact('reason', request.reason)),
    details && warnings(details),
    element('ol.steps', {}, steps.map((step) => stepItem(step, timezone, Boolean(secretCode(request))))),
    details && planParts(details),
    wording(request),
    element('div.decision', {}, decision(request, person)));
}

/** Lists who can approve, and warns while the treasurers can still renew each other's tokens. */
function treasurers() {
  const now = Date.now();
  const valid = Object.entries(people).filter(([, { role, expires_ms }]) => role === 'treasurer' && expires_ms > now);
  const ending = valid.filter(([, { expires_ms }]) => expires_ms < now + RENEW_WITHIN_MS);
  const names = valid.map(([name, { expires_ms }]) => say('valid_until', name, moment(expires_ms, undefined).split(' ')[0]));
  return valid.length > 0 && element('div.part', { id: 'treasurers' },
    ending.map(([name]) => callout('warn', say('renew', name))),
    element('small', {}, say('treasurers', names.join(' · '))));
}

/** @type {View} */
export const requests = {
  role: 'treasurer',
  everyMs: 2_000,
  loaders: [load, async () => { people = await read('v1/people'); }],
  draw(person) {
    if (!all) return [nothing('loading')];
    if (sorted().length === 0) return [nothing('no_requests'), treasurers()];
    const shown = all[selected] ? card(all[selected], person) : nothing('request_gone');
    return [element('div.inbox', {}, element('div.items', {}, sorted().map(listItem)), shown), treasurers()];
  },
  actions: {
    select(id) {
      selected = id;
      intent = null;
    },
    wording() { showsWording = !showsWording; },
    approve() { intent = 'approve'; },
    decline() { intent = 'decline'; },
    withdraw() { intent = 'decline'; },
    cancel() { intent = null; },
    confirm_approve(heard) {
      if (hexDigits(heard) !== hexDigits(secretCode(all?.[selected]) ?? '')) throw new Refusal('check_code');
      return decide(`v1/approvals/${selected}`, {});
    },
    confirm_decline: (reason) => decide(`v1/approvals/${selected}/decline`, { reason }),
  },
};
