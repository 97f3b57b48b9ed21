// Shows the user's packets and money, keeps them current, and withdraws.

import { Refusal } from '../../../js/hongbao.js';
import { element, emit, fill, isBusy, jittered, make, named, readNotes, sleep, whileBusy, writeNotes } from './dom.js';
import { attempt, client, hasSession, known } from './session.js';
import { momentText, moneyText, retryText, text } from './texts.js';
import { obstacleToConfirming, requestTransfer } from './wechat.js';

/** @import { Confirmation, Dialogue, ListedPacket, OpenedPacket, Purse } from '../../../js/hongbao.js' */

const CREDIT_PAUSE_FIRST_MS = 1000;
const CREDIT_PAUSE_MAX_MS = 20000;
const LOOKED_AT_MAX = 20;
const LIST_PAUSE_FIRST_MS = 2000;
const MONEY_PAUSE_FIRST_MS = 1000;
const POLL_PAUSE_MAX_MS = 60000;

/** @type {string | undefined} The packet that was opened last. */
let lastOpened;
/** @type {ListedPacket[]} The packets that are shown, newest first. */
let shownPackets = [];
/** True once a list has come, so that the shown packets are the user's newest. */
let hasList = false;
/** The code by which support finds the user. */
let supportCode = '';
/** The packets that a look has found in the books. */
const settledIds = new Set();
/** True if a shown packet waits for the organiser to release it for payment. */
let awaitsRelease = false;
/** The builds whose purses were shown. Those stay, so that the user sees their money arrive. */
const shownBuilds = new Set();
let shownSums = '';
/** The confirmations that WeChat has not answered. */
let confirmingCount = 0;
let moneyPause = MONEY_PAUSE_FIRST_MS;
/** True if the money has to be asked for although the last answer expected no change. */
let isMoneyStale = true;
/** @type {(value?: unknown) => void} */
let endMoneyPause = () => {};

const hasNoEvent = () => known.event && known.event.state === 'not_announced';
const isOnScreen = (/** @type {string} */ packet) => packet === lastOpened && element('amount').hasChildNodes();

/**
 * Says how far the money of a listed packet has come. A cluster that pays nobody tells only `state`.
 * @param {ListedPacket} packet
 */
function progressOf({ state, progress, paid_fen: paid }) {
  const words = progress === 'credited' ? text.unpaid : text[progress || state] || text[state];
  return paid && progress !== 'paid' ? text.partly(moneyText(paid), words) : words;
}

/** @param {ListedPacket} packet */
function lineOf(packet) {
  const upper = [named(packet.sponsor), moneyText(packet.amount_fen)].map((cell) => make('span', cell));
  const lower = [momentText(packet.opened_at, client.now()), progressOf(packet)];
  if (!supportCode) lower.push(text.number(packet.packet_id));
  return make('li', ...upper, ...lower.map((cell) => make('small', cell)));
}

/**
 * Shows the user's support code, and remembers it with the token that tells whose it is.
 * @param {string} code
 */
function showCode(code) {
  supportCode = code;
  fill('code', code);
  element('support').hidden = false;
  writeNotes({ support: { code, token: String(client.state.token) } });
}

/** Shows the code of the last visit, since users call support when no list comes. Forgets another user's. */
export function recallCode() {
  const { support } = readNotes();
  if (!support) return;
  if (client.userOf(support.token) === 'same') showCode(support.code);
  else writeNotes({ support: undefined });
}

/** Returns true only if a list has shown that the user has no packet in this event. */
export const hasOpenedNone = () => hasList && !shownPackets.length;

/**
 * Returns the packets that the user has opened since a moment, or undefined if some of them may not be shown.
 * @param {number} moment
 */
export function packetsSince(moment) {
  const since = shownPackets.filter((packet) => Date.parse(packet.opened_at) >= moment);
  const isComplete = hasList && (element('more').hidden || since.length < shownPackets.length);
  return isComplete ? since.filter((packet) => packet.state !== 'rejected') : undefined;
}

const lastListed = () => shownPackets.map((packet) => packet.packet_id).pop();
const isShown = (/** @type {string} */ id) => shownPackets.some((packet) => packet.packet_id === id);
const isFinal = (/** @type {ListedPacket} */ { state, progress }) => ['paid', 'lapsed', 'rejected'].includes(progress || state);
const amountOf = (/** @type {ListedPacket[]} */ packets) => packets.reduce((sum, packet) => sum + packet.amount_fen, 0);
const releasedIn = (/** @type {Purse} */ purse) => purse.owed_fen + purse.sending_fen + purse.paid_fen + purse.lapsed_fen;

/**
 * Returns true if no look has found a packet in time. Only a list tells that it was rejected.
 * @param {ListedPacket} packet
 */
function isOverdue({ packet_id, state, opened_at }) {
  return state === 'pending' && !settledIds.has(packet_id) && client.now() - Date.parse(opened_at) > CREDIT_PAUSE_MAX_MS;
}

/** @param {ListedPacket[]} packets */
function showPackets(packets) {
  shownPackets = packets;
  awaitsRelease = packets.some((packet) => packet.state !== 'rejected' && packet.paid_fen === undefined);
  const onScreen = packets.find((packet) => isOnScreen(packet.packet_id) && packet.state !== 'pending');
  if (onScreen) fill('credit', progressOf(onScreen));
  fill('packets', ...packets.map(lineOf));
  element('none').hidden = packets.length > 0;
  showMoney();
}

/**
 * Lists the user's packets: the newest, or those after one that is shown. Returns undefined if that fails.
 * @param {string} [after]
 * @returns {Promise<ListedPacket[] | undefined>}
 */
export async function list(after) {
  const hadTicket = client.state.ticket;
  const openedBefore = lastOpened;
  const answer = await attempt(client.packets({ after }));
  fill('none', answer instanceof Refusal && answer.retryable && !hasNoEvent() ? text.unlisted : text.none);
  if (answer instanceof Refusal) return undefined;
  const { packets, more, chances } = answer;
  if (answer.support_code) showCode(answer.support_code);
  // Its answer was lost on an earlier visit, or it was won on another device.
  if (!hadTicket && client.state.ticket) emit('ticket');
  // Another answer may have changed the list meanwhile.
  if (after && after !== lastListed()) return packets;
  // An open that has overtaken the list is missing from it, and no later list would follow.
  if (!after && lastOpened !== openedBefore) return list();
  if (!after) {
    hasList = true;
    known.chances = chances;
    emit('chances');
  }
  element('more').hidden = !more;
  showPackets(after ? shownPackets.concat(packets) : packets);
  element('more').onclick = () => list(lastListed());
  return packets;
}

/**
 * Updates shown packets without a list. Returns those that are settled, or undefined if that fails.
 * @param {string[]} ids
 */
async function lookAt(ids) {
  const answer = await attempt(client.look(ids));
  if (answer instanceof Refusal) return undefined;
  for (const packet of answer) settledIds.add(packet.packet_id);
  showPackets(shownPackets.map((shown) => answer.find((packet) => packet.packet_id === shown.packet_id) || shown));
  return answer;
}

/** Lists the packets, and asks less and less often while a busy node makes no lists. */
export async function listUntilAnswered() {
  for (let pause = LIST_PAUSE_FIRST_MS; hasSession(); pause = Math.min(pause * 2, POLL_PAUSE_MAX_MS)) {
    if ((await list()) || hasNoEvent()) return;
    await sleep(jittered(pause));
  }
}

/** Lists anew as many packets as are shown. Returns false if their progress is still to be asked for. */
async function listAgain() {
  const count = shownPackets.length;
  let packets = await list();
  while (packets && shownPackets.length < count && !element('more').hidden) {
    const before = lastListed();
    packets = await list(before);
    if (lastListed() === before) break;
  }
  return packets ? packets.every(({ progress }) => progress) : hasNoEvent();
}

/** Looks at the shown packets whose money is on its way. Returns false if their progress is still to be asked for. */
async function lookAgain() {
  const ids = shownPackets.filter((packet) => !isFinal(packet)).map((packet) => packet.packet_id);
  for (let first = 0; first < ids.length; first += LOOKED_AT_MAX) {
    const packets = await lookAt(ids.slice(first, first + LOOKED_AT_MAX));
    if (!packets) return hasNoEvent();
    if (!packets.every(({ progress }) => progress)) return false;
  }
  return shownPackets.some(isOverdue) ? listAgain() : true;
}

/** Returns true if the newest purse tells of a packet from another device, or of a payment that came back. */
function isListOutdated() {
  const [purse] = known.payout ? known.payout.purses : [];
  if (!purse) return false;
  const wonFen = amountOf(shownPackets);
  const paidFen = shownPackets.reduce((sum, packet) => sum + (packet.paid_fen || 0), 0);
  return purse.paid_fen < paidFen || (element('more').hidden && releasedIn(purse) > wonFen);
}

/**
 * Shows a packet as its open was answered, and looks at it until it is credited, less and less often.
 * @param {OpenedPacket} opened
 * @param {string} sponsor
 */
export async function followPacket(opened, sponsor) {
  const id = opened.packet_id;
  lastOpened = id;
  // A list may have shown it while the answer to an earlier open was lost.
  if (!isShown(id)) {
    const openedAt = new Date(client.now()).toISOString();
    showPackets([{ ...opened, sponsor, opened_at: openedAt, state: 'pending' }, ...shownPackets]);
  }
  for (let pause = CREDIT_PAUSE_FIRST_MS; pause < CREDIT_PAUSE_MAX_MS; pause *= 2) {
    await sleep(pause);
    const [settled] = (await lookAt([id])) || [];
    if (!isOnScreen(id) || (settled && settled.state !== 'pending')) return;
  }
  fill('credit', text.later);
  if (shownPackets.some(isOverdue)) await listAgain();
}

/**
 * Returns the money of the listed packets that their purse does not have yet.
 * @param {Purse} purse
 */
function unreleasedOf(purse) {
  if (!known.event || purse.event !== known.event.id) return 0;
  const packets = shownPackets.filter((packet) => packet.state !== 'rejected');
  const unreleasedFen = amountOf(packets.filter((packet) => packet.paid_fen === undefined));
  // A purse can show a release before the list does.
  return element('more').hidden ? Math.min(unreleasedFen, Math.max(0, amountOf(packets) - releasedIn(purse))) : unreleasedFen;
}

/**
 * Makes the sums of one purse, with what its money waits for.
 * @param {Purse} purse
 * @param {number} minimumFen
 */
function purseOf(purse, minimumFen) {
  const sums = new Map([[text.owed, purse.owed_fen + unreleasedOf(purse)], [text.sending, purse.sending_fen], [text.paid, purse.paid_fen]]);
  if (purse.lapsed_fen) sums.set(text.lapsed, purse.lapsed_fen);
  const figures = [...sums].map(([label, fen]) => make('div', make('dt', label), make('dd', moneyText(fen))));
  const shown = make('div', make('h3', named(purse.event_name || purse.event)), make('dl', ...figures));
  const waits = purse.status === 'below_minimum' ? text.belowMinimum(moneyText(minimumFen)) : text.waits[purse.status];
  if (waits) shown.append(make('p', waits));
  const hasTime = !['settled', 'deadline_passed'].includes(purse.status);
  if (hasTime) shown.append(make('small', text.deadline(momentText(purse.deadline_at, client.now()))));
  return shown;
}

/** Shows the newest purse and all that are not settled, and the button if the user can do something. */
export function showMoney() {
  const { payout } = known;
  if (!payout || !payout.enabled) return;
  const sums = payout.purses.map((purse) => [purse.owed_fen, purse.sending_fen, purse.paid_fen]).join();
  if (sums !== shownSums) {
    shownSums = sums;
    moneyPause = MONEY_PAUSE_FIRST_MS;
    if (!isBusy('withdraw')) fill('withdrawal');
  }
  const purses = payout.purses.filter(({ build, status }, at) => at === 0 || status !== 'settled' || shownBuilds.has(build));
  for (const { build } of purses) shownBuilds.add(build);
  fill('purses', ...purses.map((purse) => purseOf(purse, payout.minimum_fen || 0)));
  const hasBill = purses.some((purse) => purse.confirmation);
  const ownWords = payout.needs_withdrawal ? text.withdraw : text.retry;
  fill('withdraw', hasBill ? text.confirm : ownWords);
  element('withdraw').hidden = !hasBill && !purses.some((purse) => purse.can_withdraw) && !isBusy('withdraw');
  element('unreleased').hidden = !awaitsRelease;
  element('money').hidden = !purses.length && !awaitsRelease;
}

/** Asks for the money now, and soon again. */
export function refreshMoney() {
  isMoneyStale = true;
  moneyPause = MONEY_PAUSE_FIRST_MS;
  endMoneyPause();
}

/** Keeps the money current while some is on its way and the page is visible, less and less often. */
export async function watchMoney() {
  const askedPause = () => (known.payout && known.payout.refresh_after_ms) || 0;
  let listedSums = '';
  while (!known.payout || known.payout.enabled) {
    const isMoving = isMoneyStale || awaitsRelease || askedPause() || listedSums !== shownSums;
    const ended = new Promise((wake) => (endMoneyPause = wake));
    if (isMoving && !document.hidden) {
      isMoneyStale = false;
      const answer = await attempt(client.payout());
      const sums = shownSums;
      // A purse can show a release before the list does.
      const isListBehind = sums !== listedSums || (awaitsRelease && sums !== '');
      if (answer instanceof Refusal) {
        if (!answer.retryable) return;
        isMoneyStale = true;
      } else if (isListBehind) {
        const update = sums !== listedSums && isListOutdated() ? listAgain : lookAgain;
        if (await update()) listedSums = sums;
      }
    }
    const pause = Math.max(moneyPause, askedPause());
    moneyPause = Math.min(moneyPause * 2, POLL_PAUSE_MAX_MS);
    await Promise.race([sleep(jittered(pause)), ended]);
  }
}

/**
 * @param {Confirmation} confirmation
 * @returns {Promise<Dialogue>}
 */
function confirmInWeChat(confirmation) {
  // The button does not wait for WeChat, whose old versions may never answer.
  element('withdraw').setAttribute('aria-busy', 'false');
  fill('withdrawal');
  refreshMoney();
  confirmingCount += 1;
  return requestTransfer(confirmation).finally(() => (confirmingCount -= 1));
}

export const isWithdrawing = () => isBusy('withdraw') || confirmingCount > 0;

export async function withdraw() {
  if (isBusy('withdraw')) return;
  const notes = { shown: '', requested: '', cannot_confirm: '', slow: text.slow, cancelled: text.cancelled, failed: text.failed };
  const canConfirm = async () => {
    const obstacle = await obstacleToConfirming();
    notes.cannot_confirm = obstacle && text[obstacle];
    return !obstacle;
  };
  fill('withdrawal', text.preparing);
  const withdrawing = client.withdraw({ canConfirm, confirm: confirmInWeChat }, (ms) => fill('withdrawal', retryText(ms)));
  const outcome = await whileBusy('withdraw', attempt(withdrawing));
  if (outcome instanceof Refusal) fill('withdrawal', outcome.needsLogin ? text.loggedOut : text.notWithdrawn);
  else fill('withdrawal', notes[outcome]);
  showMoney();
  refreshMoney();
}
