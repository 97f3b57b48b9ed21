// The office's frame: tabs, refreshing, and what clicks and forms do.
//
// Invariants: one action runs at a time. Figures that cannot be refreshed are dimmed, with the reason. Signing out
// loads the page anew, so nothing of one person stays in memory for the next.

import { element, update } from '../../monitor/src/console/draw.js';
import { board } from '../../monitor/src/console/panels.js';
import { addWords, chooseLanguage, say, switchLanguage } from '../../monitor/src/console/words.js';
import { Refusal, hasRole, read, session } from './api.js';
import { entrance } from './entrance.js';
import { event } from './event.js';
import { button, callout, nothing, sayCode } from './parts.js';
import { requests } from './requests.js';
import { users } from './users.js';
import { WORDS } from './words.js';

/** @import { Picture } from '../../monitor/src/console/picture.js' */
/** @import { Actions, View } from './types.js' */

/** @type {Picture | null} */
let picture = null;
/** @type {string | null} */
let copied = null;

/** @type {View} */
const cluster = {
  role: 'operator',
  everyMs: 1_000,
  loaders: [async () => { picture = await read('office/picture'); }],
  draw: () => [picture ? board(picture, copied) : nothing('loading')],
  actions: {
    async copy(command) {
      await navigator.clipboard.writeText(command);
      copied = command;
    },
  },
};

/** @type {Record<string, View>} */
const VIEWS = { requests, event, users, cluster };

/** @type {Actions} */
const ACTIONS = {
  language: switchLanguage,
  sign_out() {
    session.forget();
    location.replace(location.pathname);
  },
};

/** @type {Refusal | null} The refusal of the last action. */
let refused = null;
/** @type {Map<unknown, Refusal>} The last refusal of each loader that fails. */
const failing = new Map();
const loading = new Set();
let isActing = false;
let timer = 0;

function tabs() {
  return Object.keys(VIEWS).filter((name) => hasRole(VIEWS[name].role));
}

/** Returns the name of the open tab; `undefined` until somebody has signed in. */
function openTab() {
  const first = session.person?.role === 'support' ? 'users' : tabs()[0];
  return tabs().find((name) => location.hash === `#${name}`) ?? first;
}

function header() {
  const { person } = session;
  const link = (/** @type {string} */ name) =>
    element('a', { id: `tab-${name}`, href: `#${name}`, 'aria-current': name === openTab() ? 'page' : null }, say(`tab.${name}`));
  return element('header', {},
    element('img', { src: 'console/icon.svg', alt: '' }),
    element('h1', {}, say('title')),
    element('nav', {}, tabs().map(link)),
    element('span', { id: 'status' }, person ? `${person.name} · ${sayCode('role', person.role)}` : say('not_signed_in')),
    button('language', 'quiet'),
    person && button('sign_out', 'quiet'));
}

function show() {
  const { person } = session;
  const view = VIEWS[openTab()];
  const outdated = view?.loaders.map((load) => failing.get(load)).find(Boolean);
  const problem = refused ?? outdated;
  const content = person && view ? view.draw(person) : entrance.draw();
  update(/** @type {Element} */ (document.getElementById('office')), element('div', { id: 'office', 'aria-busy': String(isActing) },
    header(),
    element('div', { id: 'problem', role: 'alert' }, problem && callout('bad',
      element('b', {}, sayCode('error', problem.code), outdated && say('outdated')), element('small', {}, problem.message))),
    element(`div.view.${outdated ? 'outdated' : ''}`, { id: `view-${openTab() ?? 'entrance'}` }, content)));
  document.title = view ? `${say(`tab.${openTab()}`)} · ${say('title')}` : say('title');
}

/**
 * Runs a step, and returns its refusal if there is one.
 * @param {() => void | Promise<void>} step
 */
async function attempt(step) {
  try {
    await step();
    return null;
  } catch (error) {
    if (!(error instanceof Refusal)) return new Refusal('error', String(error));
    // After the reload the same token is refused again, and the entrance says why.
    if (error.code === 'signed_out' && session.person) location.reload();
    else if (error.code === 'signed_out') session.forget();
    return error;
  }
}

/** @param {() => Promise<void>} loader */
async function load(loader) {
  if (loading.has(loader)) return;
  loading.add(loader);
  const refusal = await attempt(loader);
  loading.delete(loader);
  if (refusal) failing.set(loader, refusal);
  else failing.delete(loader);
  show();
}

/** Loads the open tab now, and again for as long as somebody looks at it. */
function refresh() {
  clearTimeout(timer);
  const view = VIEWS[openTab()];
  if (!view || document.hidden) return;
  view.loaders.forEach(load);
  timer = window.setTimeout(refresh, view.everyMs);
}

/**
 * @param {string | undefined} name
 * @param {string} value
 */
async function act(name, value) {
  const action = name && (ACTIONS[name] ?? (VIEWS[openTab()] ?? entrance).actions[name]);
  if (!action || isActing) return;
  isActing = true;
  refused = null;
  const outcome = attempt(() => action(value));
  show();
  refused = await outcome;
  isActing = false;
  show();
  document.querySelector('.decision form')?.scrollIntoView({ block: 'nearest' });
  refresh();
}

document.addEventListener('click', (click) => {
  // The second half of a double click must not confirm what the first half opened.
  if (click.detail > 1) return click.preventDefault();
  const clicked = click.target instanceof Element && click.target.closest('button');
  if (!clicked) return;
  const { action, value, copy } = clicked.dataset;
  act(copy ? 'copy' : action, copy ?? value ?? '');
});
document.addEventListener('change', ({ target }) => {
  if (target instanceof HTMLSelectElement) act(target.dataset.action, target.value);
});
document.addEventListener('submit', (submit) => {
  submit.preventDefault();
  const form = /** @type {HTMLFormElement} */ (submit.target);
  act(form.dataset.submit, String(new FormData(form).get('value') ?? ''));
});
document.addEventListener('visibilitychange', refresh);
window.addEventListener('hashchange', () => {
  if (entrance.isInvited()) return location.reload();
  refused = null;
  show();
  refresh();
});

addWords(WORDS);
chooseLanguage();
act('arrive', '');
