// Signing in, and getting a token by an invitation.
//
// Invariant: the browser generates the token, so the inviter never sees it. The tab keeps it before the node hears
// of it, so neither a lost answer nor a reload loses it.

import { element } from '../../monitor/src/console/draw.js';
import { say } from '../../monitor/src/console/words.js';
import { Refusal, change, randomHex, read, session, signIn } from './api.js';
import { button, callout, field, form, nothing, sayCode } from './parts.js';

/** @import { Accepted, Actions, Invitation } from './types.js' */

const TOKEN_BYTES = 32;
/** @type {Record<string, string | undefined>} What the admin API's codes mean for an invitation. */
const INVITATION_ERRORS = { not_found: 'no_invitation', conflict: 'invitation_used' };

let hasArrived = false;
/** @type {Invitation | null} */
let invitation = null;
/** @type {Accepted | null} */
let accepted = null;

const code = () => new URLSearchParams(location.hash.slice(1)).get('invite');
const tokenKey = () => `hongbao-office-invitation-${code()}`;
const newToken = () => sessionStorage.getItem(tokenKey()) ?? '';

/**
 * @param {Refusal} refusal
 * @returns {never}
 */
function explain(refusal) {
  const meaning = INVITATION_ERRORS[refusal.code];
  throw meaning ? new Refusal(meaning) : refusal;
}

async function accept() {
  if (!newToken()) sessionStorage.setItem(tokenKey(), randomHex(TOKEN_BYTES));
  accepted = await change('v1/invitations/accept', { code: code(), token: newToken() }).catch(explain);
}

function download() {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([`${newToken()}\n`], { type: 'text/plain' }));
  link.download = `hongbao-token-${accepted?.name}.txt`;
  link.click();
}

/** @param {string} token */
async function enter(token) {
  await signIn(token.trim()).catch((refusal) => {
    throw accepted?.approval && refusal.code === 'signed_out' ? new Refusal('not_approved') : refusal;
  });
  sessionStorage.removeItem(tokenKey());
  if (code()) history.replaceState(null, '', location.pathname);
}

/** @type {Actions} */
const actions = {
  async arrive() {
    try {
      if (newToken()) await accept();
      else if (code()) invitation = await read('v1/invitations/show', { code: code() }).catch(explain);
      else if (session.hasToken()) session.person = await read('v1/me');
    } finally {
      hasArrived = true;
    }
  },
  async accept() {
    await accept();
    // A treasurer's lost token can be replaced only by two other treasurers.
    if (accepted?.role === 'treasurer') download();
  },
  enter,
  sign_in: enter,
  download,
};

/** @param {Accepted} accepted */
function tokenCard({ name, approval, check_code }) {
  // Password managers offer to save these.
  const login = [
    element('input', { hidden: '', autocomplete: 'username', value: name }),
    element('input', { hidden: '', type: 'password', name: 'value', autocomplete: 'new-password', value: newToken() }),
  ];
  return [
    element('h2', {}, say('your_token')),
    element('p.muted', {}, say('keep_token')),
    element('code.secret', { id: 'new-token' }, newToken()),
    approval && callout('warn', say('read_check_code'), element('code.check', { id: 'check-code' }, check_code)),
    form('enter', login, button('download')),
  ];
}

/** @param {Invitation} invitation */
function invitationCard({ name, role, days, invited_by }) {
  return [
    element('h2', {}, say('welcome', name)),
    element('p', {}, say('invited', invited_by, sayCode('role', role), days)),
    element('p.muted', {}, say('only_you', name)),
    form('accept', []),
  ];
}

function card() {
  if (accepted) return tokenCard(accepted);
  if (invitation) return invitationCard(invitation);
  return [
    element('h2', {}, say('do.sign_in')),
    form('sign_in', [field('token', { type: 'password', autocomplete: 'current-password' })]),
    element('p.muted', {}, say('no_token')),
  ];
}

export const entrance = {
  actions,
  isInvited: () => code() !== null,
  draw: () => [hasArrived ? element('section.card', {}, card()) : nothing('loading')],
};
