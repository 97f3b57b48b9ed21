// Calls the node that served the page, with the person's token.
//
// Invariants: the token is kept only for this tab, and sent only in a header. A change that gets no answer is
// reported as unknown, never as failed.

/** @import { Person } from './types.js' */

const TOKEN_KEY = 'hongbao-office-token';
const ANSWER_WITHIN_MS = 30_000;
const UNAUTHORIZED = 401;
/** Each role includes those before it. */
const ROLES = ['marketing', 'support', 'viewer', 'operator', 'treasurer'];

export class Refusal extends Error {
  /**
   * @param {string} code That of the admin API, or one of the page's own.
   * @param {string} [message] The node's explanation.
   */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

export const session = {
  /** @type {Person | null} */
  person: null,
  hasToken: () => sessionStorage.getItem(TOKEN_KEY) !== null,
  forget: () => sessionStorage.removeItem(TOKEN_KEY),
};

/** @param {string} token */
export async function signIn(token) {
  // A header cannot carry other characters.
  if (!/^[!-~]+$/.test(token)) throw new Refusal('signed_out');
  sessionStorage.setItem(TOKEN_KEY, token);
  session.person = await read('v1/me');
}

/** @param {string} role */
export function hasRole(role) {
  return ROLES.indexOf(session.person?.role ?? '') >= ROLES.indexOf(role);
}

/**
 * @param {string} path
 * @param {object} [query] Sent as the body, so that no log or history has it.
 */
export function read(path, query) {
  return call(path, query, 'unavailable');
}

/**
 * @param {string} path
 * @param {object} request
 */
export function change(path, request) {
  return call(path, request, 'unknown');
}

/**
 * @param {string} path
 * @param {object | undefined} body
 * @param {string} ifSilent The code of the refusal if no answer comes.
 */
async function call(path, body, ifSilent) {
  const headers = new Headers({ 'content-type': 'application/json' });
  if (session.hasToken()) headers.set('authorization', `Bearer ${sessionStorage.getItem(TOKEN_KEY)}`);
  const abort = new AbortController();
  setTimeout(() => abort.abort(), ANSWER_WITHIN_MS);
  let response;
  let answer;
  try {
    response = await fetch(path, { method: body ? 'POST' : 'GET', headers, body: JSON.stringify(body), signal: abort.signal });
    answer = await response.json();
  } catch {
    throw new Refusal(ifSilent);
  }
  if (response.status === UNAUTHORIZED) throw new Refusal('signed_out');
  if (!response.ok) throw new Refusal(answer.error?.code ?? ifSilent, answer.error?.message);
  return answer;
}

/** @param {number} bytes */
export function randomHex(bytes) {
  return Array.from(crypto.getRandomValues(new Uint8Array(bytes)), (byte) => byte.toString(16).padStart(2, '0')).join('');
}
