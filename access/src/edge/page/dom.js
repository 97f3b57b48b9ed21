// Helpers for the document. Invariant: strings become text, never markup.

/** The browser's storage for what is no part of the session. */
const NOTES = 'hongbao-notes';
const TOAST_MS = 5000;

/** @typedef {{ isSoundOn?: boolean, visits?: Record<string, number>, support?: { code: string, token: string } }} Notes */

/** @param {string} id */
export const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {number} ms */
export const sleep = (ms) => new Promise((wake) => setTimeout(wake, ms));

/**
 * Returns between once and twice a pause, so that a crowd does not call as one.
 * @param {number} ms
 */
export const jittered = (ms) => ms * (1 + Math.random());

/**
 * @param {number} low
 * @param {number} high
 */
export const randomBetween = (low, high) => low + Math.random() * (high - low);

export const prefersStillness = () => matchMedia('(prefers-reduced-motion: reduce)').matches;

/** @returns {Notes} */
export function readNotes() {
  try {
    return JSON.parse(String(localStorage.getItem(NOTES))) || {};
  } catch {
    return {};
  }
}

/** @param {Notes} changes */
export function writeNotes(changes) {
  try {
    localStorage.setItem(NOTES, JSON.stringify({ ...readNotes(), ...changes }));
  } catch {
    // Storage is full or switched off. The page works without its notes.
  }
}

/**
 * Replaces the content of an element.
 * @param {string} id
 * @param {(Node | string)[]} parts
 */
export function fill(id, ...parts) {
  element(id).textContent = '';
  element(id).append(...parts);
}

/**
 * Makes an element with this content.
 * @param {string} tag
 * @param {(Node | string)[]} parts
 */
export function make(tag, ...parts) {
  const made = document.createElement(tag);
  made.append(...parts);
  return made;
}

/**
 * Sets variables that page.css reads.
 * @param {HTMLElement} target
 * @param {Record<string, string | number>} variables
 */
export function setVariables(target, variables) {
  for (const [name, value] of Object.entries(variables)) target.style.setProperty(`--${name}`, String(value));
}

/**
 * Isolates a name in a sentence, whichever direction its script has.
 * @param {string} name
 */
export const named = (name) => make('bdi', name);

/** @param {string} id */
export const isBusy = (id) => element(id).getAttribute('aria-busy') === 'true';

/**
 * Marks a control as busy until `work` has ended, also by an exception.
 * @template T
 * @param {string} id
 * @param {Promise<T>} work
 */
export function whileBusy(id, work) {
  element(id).setAttribute('aria-busy', 'true');
  return work.finally(() => element(id).setAttribute('aria-busy', 'false'));
}

/** @type {ReturnType<typeof setTimeout> | undefined} */
let toastTimer;

/**
 * Shows a remark at the top of the screen for a few seconds.
 * @param {string} remark
 * @param {'' | 'pointing' | 'lasting'} [kind] It points to the app's menu, or stays until the next tap elsewhere.
 */
export function showToast(remark, kind = '') {
  clearTimeout(toastTimer);
  element('toast').className = kind;
  fill('toast', remark);
  if (kind !== 'lasting') toastTimer = setTimeout(() => fill('toast'), TOAST_MS);
}

// To Safari before 15.4 a dialog is an unknown element, which page.css shows by its attribute.
const dialog = /** @type {HTMLDialogElement} */ (element('won'));
const hasDialogs = Boolean(dialog.showModal);
export const isDialogOpen = () => dialog.hasAttribute('open');

export function openDialog() {
  if (isDialogOpen()) return;
  if (hasDialogs) {
    dialog.showModal();
  } else {
    dialog.setAttribute('open', '');
    element('main').setAttribute('aria-hidden', 'true');
  }
  element('open').focus();
}

export function closeDialog() {
  if (hasDialogs) return dialog.close();
  dialog.removeAttribute('open');
  element('main').removeAttribute('aria-hidden');
  dialog.dispatchEvent(new Event('close'));
}

/**
 * Tells the page's other modules that something has changed.
 * @param {'session' | 'event' | 'phase' | 'soon' | 'quiet' | 'chances' | 'ticket' | 'payout' | 'media'} news
 */
export const emit = (news) => document.dispatchEvent(new Event(`hongbao-${news}`));

/**
 * @param {Parameters<typeof emit>[0]} news
 * @param {() => unknown} listener
 */
export const on = (news, listener) => document.addEventListener(`hongbao-${news}`, () => listener());
