// The page on which people shake and open. It calls the event's addresses, or else the edge that it came from,
// through hongbao.js.
//
// The edge serves this module and its imports as one file (assets.rs), so their top-level names must differ. They run
// from Safari 13 and Chrome 70 on, which deploy/setup/lint/browsers.js checks.

import { Refusal } from '../../../js/hongbao.js';
import { copyLink, goToRules, prolongVisit, reportVisit, sharePage, showBrand } from './brand.js';
import { celebrate, playSound, startSound } from './celebration.js';
import { closeDialog, element, fill, isBusy, isDialogOpen, jittered, named, on, openDialog, setVariables, sleep, whileBusy } from './dom.js';
import { fillFrame, illustrate, preDownload } from './media.js';
import { followRound, isRainEvent, isRaining, showMiss, showRain, showSum, startRain } from './rain.js';
import { keepLoginFresh, logInIfNeeded } from './renewal.js';
import { accountOf, askAboutOffer, attempt, channel, client, goToLogin, hasSession, isOwnersPhone, kept, known, logOut, loginUrl, needsWeChat, session, takeToken, watchOtherTabs } from './session.js';
import { language, moneyText, retryText, text } from './texts.js';
import { followEvent, learnPhase, phase, readEvent } from './timetable.js';
import { startWeChat } from './wechat.js';
import { followPacket, hasOpenedNone, isWithdrawing, list, listUntilAnswered, recallCode, refreshMoney, showMoney, watchMoney, withdraw } from './winnings.js';

/** Time for which the page waits for its brand before it appears without it. */
const BRAND_WITHIN_MS = 2000;
/** Time between two shakes outside a round. They are still sent, since operators may start one earlier. */
const EARLY_SHAKE_EVERY_MS = 10000;
/** Time after the end of a round at which the user's new chances are read. */
const NEW_CHANCES_AFTER_MS = 10000;
/** Taps that follow each other within this time are all meant for the packet. */
const TAPPING_MS = 700;
/** The second tap of a double tap lands within this distance of the first. */
const DOUBLE_TAP_PX = 40;
/** Time in which a finger that is still chasing the rain cannot close an amount. */
const AMOUNT_GUARD_MS = 1500;
/** A jolt is a change of acceleration of this many m/s². Two of them in quick succession are a shake. */
const JOLT_FORCE = 12;
const JOLTS_WITHIN_MS = 500;
const VIBRATION_MS = 200;

let shakenAt = -Infinity;
let tappedAt = -Infinity;
let openedAt = -Infinity;
/** The last press. It is chasing if no pause separates it from a tap on a falling packet. */
let press = { at: -Infinity, x: 0, y: 0, isDouble: false, isChasing: false };
let joltAt = -Infinity;
/** @type {number[] | undefined} */
let lastMotion;
/** @type {typeof phase} */
let lastPhase;
/** The last result of `situation` that was shown. */
let shownSituation = '';
/** The event and the limits for which the user's packets were listed. */
let listedFor = '';

const isIn = (/** @type {string} */ name) => phase !== undefined && phase.name === name;
const reachedLimit = () => (known.chances && known.chances.left === 0 ? known.chances.limit : undefined);
const canWin = () => hasSession() && isIn('running') && !reachedLimit();
const isPacketWaiting = () => Boolean(client.state.ticket) && isOwnersPhone() && !isDialogOpen();

function vibrate() {
  if (navigator.vibrate) navigator.vibrate(VIBRATION_MS);
}

function loginText() {
  if (!loginUrl()) return text.unauthorized;
  if (needsWeChat()) return text.openInWeChat;
  if (session.isLeaving) return text.loggingIn;
  return client.state.token || kept.loginAt ? text.loggedOut : text.welcome;
}

/** Returns the sentence that tells the user what can be done now. */
function situation() {
  if (isPacketWaiting()) return text.unopened;
  if (isIn('over')) return text.over;
  if (!hasSession()) return loginText();
  const limit = reachedLimit();
  if (limit) return text.limits[limit] || text.limits.allowance;
  if (phase && phase.name !== 'running') return text[phase.name];
  if (isRainEvent()) return isRaining() ? text.how : text.tap;
  // Browsers tell only secure pages how they are moved.
  return isSecureContext ? text.how : text.tap;
}

/** Shows the user's situation. The result of a shake stays for as long as the situation is the same. */
function showSituation() {
  // A user who has just opened a packet sees its amount first.
  if (!isDialogOpen() || client.state.ticket) logInIfNeeded();
  showRain(canWin() && !isPacketWaiting());
  showSum();
  showAccount();
  if (situation() !== shownSituation) fill('status', situation());
  shownSituation = situation();
  const chances = hasSession() && !isIn('over') ? known.chances : undefined;
  fill('chances', chances && chances.left ? text.chances(chances.left, text.scopes[chances.limit] || '') : '');
  const canRenew = chances && reachedLimit() === 'allowance';
  fill('login', canRenew ? text.renew : text.logIn);
  const offersLogin = Boolean(loginUrl() && (!hasSession() || canRenew));
  element('login').hidden = !offersLogin || needsWeChat();
  element('copy').hidden = !offersLogin || !needsWeChat();
  element('main').classList.toggle('gated', offersLogin);
  element('shake').toggleAttribute('disabled', !hasSession() && !offersLogin);
  const isInviting = hasSession() ? canWin() : offersLogin && isIn('running');
  const isIdle = Boolean(phase) && !isInviting && !isPacketWaiting();
  element('shake').classList.toggle('idle', isIdle);
  const invitation = isPacketWaiting() ? text.openIt : text.shake;
  fill('call', isIdle ? text.idle : invitation);
}

function showAccount() {
  // During an upgrade, the document may come from a node whose page lacks this element.
  if (!element('account')) return;
  element('account').hidden = !isOwnersPhone();
  element('logout').onclick = logOut;
  fill('user', ...(isOwnersPhone() ? [accountOf(String(client.state.token))] : []));
}

/**
 * Shows a sponsor's card above the button, or none. The page scrolls so that the button stays under the finger.
 * @param {import('../../../js/hongbao.js').Look} look
 */
function showAdvert(look) {
  const bottom = () => element('shake').getBoundingClientRect().bottom;
  const before = bottom();
  const keepPlace = () => scrollBy(0, bottom() - before);
  illustrate('advert', look);
  keepPlace();
  const artwork = element('advert').querySelector('img, video');
  if (!artwork || isRaining()) return;
  artwork.addEventListener(artwork.matches('img') ? 'load' : 'loadedmetadata', () => {
    keepPlace();
    element('stage').scrollIntoView({ block: 'nearest' });
  });
}

function onPhase() {
  const isOtherRound = lastPhase && phase && lastPhase.slot !== phase.slot;
  const hasWaited = lastPhase && lastPhase.name !== 'running';
  lastPhase = phase;
  if (isOtherRound && known.chances && ['slot', 'day'].includes(known.chances.limit)) {
    known.chances = undefined;
    sleep(jittered(NEW_CHANCES_AFTER_MS)).then(() => list());
  }
  if (!isIn('running')) showAdvert({});
  followRound();
  showSituation();
  if (hasWaited && canWin()) {
    fill('status', text.now);
    playSound('start');
    vibrate();
  }
}

function onEvent() {
  if (known.event) showBrand(known.event);
  element('sound').hidden = !isRainEvent();
  followRound();
  showSituation();
  reportVisit();
  startWeChat();
}

const listBasis = () => JSON.stringify(known.event && [known.event.id, known.event.limits]);

/** Lists the packets of another event, or under other limits. A crowd must not list for every moved slot. */
function listIfOutdated() {
  if (listedFor === listBasis()) return;
  listedFor = listBasis();
  list();
}

/** Counts a win against the known chances. A win without any shows that they were out of date. */
function useChance() {
  const { chances } = known;
  known.chances = chances && chances.left > 0 ? { ...chances, left: chances.left - 1 } : undefined;
}

async function shake() {
  if (!hasSession() || isDialogOpen() || isBusy('shake')) return;
  // Its window can be closed without an answer.
  if (client.state.ticket) return showPacket();
  if (phase && !isIn('running') && performance.now() < shakenAt + EARLY_SHAKE_EVERY_MS) return;
  const answer = await whileBusy('shake', attempt(client.shake((ms) => fill('status', retryText(ms)))));
  shakenAt = performance.now();
  if (answer instanceof Refusal) return fill('status', answer.needsLogin ? loginText() : text.starting);
  if (answer.outcome === 'packet') {
    vibrate();
    useChance();
    return showPacket();
  }
  learnPhase(answer);
  if (answer.outcome !== 'closed' && answer.limit) known.chances = { left: 0, limit: answer.limit };
  showSituation();
  showAdvert(answer);
  if (answer.outcome !== 'closed') showMiss();
  if (answer.outcome === 'closed' && !answer.reason) fill('status', text.starting);
  else if (!canWin()) fill('status', situation());
  else if (answer.sponsor) fill('status', ...text.page(named(answer.sponsor)));
  else fill('status', text.nothing);
}

/** Shows the packet that was won and is not opened. */
function showPacket() {
  const { sponsor } = client.state;
  const words = known.event && known.event.brand.words;
  fill('status', text.won);
  fill('from', ...(sponsor ? text.from(named(sponsor)) : [text.won]));
  fill('wish', ...(sponsor && words && words.win ? [words.win] : []));
  element('won').classList.toggle('with-wish', element('wish').hasChildNodes());
  showAdvert({});
  illustrate('card', client.state);
  fill('amount');
  fill('credit', text.sealed);
  element('won').classList.remove('shaped');
  element('won').classList.add('sealed');
  element('open').hidden = false;
  element('done').hidden = true;
  openDialog();
  showRain(canWin());
  playSound('packet');
}

/**
 * Tells page.css the shape of a poster that has loaded, so that the packet fits around it on a low screen.
 * @param {Event} event
 */
function fitToPoster({ target }) {
  const { naturalWidth, naturalHeight, videoWidth, videoHeight } = /** @type {HTMLImageElement & HTMLVideoElement} */ (target);
  const ratio = naturalWidth / naturalHeight || videoWidth / videoHeight;
  element('won').classList.toggle('shaped', ratio > 0);
  setVariables(element('won'), { ratio });
}

async function openPacket() {
  if (isBusy('open')) return;
  const opening = client.open((ms) => fill('credit', retryText(ms)), { channel, first: hasOpenedNone() });
  const answer = await whileBusy('open', attempt(opening));
  openedAt = performance.now();
  if (isDialogOpen()) illustrate('card', client.state);
  if (answer instanceof Refusal) {
    fill('credit', answer.needsLogin ? loginText() : text.refusals[answer.code] || text.invalid);
    // A refused packet may have cost no chance.
    if (!answer.needsLogin) list();
  } else {
    fill('amount', moneyText(answer.amount_fen));
    fill('credit', text.pending);
    showSituation();
    followPacket(answer, client.state.sponsor || '').then(refreshMoney);
    celebrate();
  }
  element('won').classList.remove('sealed');
  element('open').hidden = true;
  element('done').hidden = false;
  element('done').focus();
}

/** @param {DeviceMotionEvent} event */
function onMotion({ accelerationIncludingGravity: now, timeStamp }) {
  if (!now || now.x === null) return;
  const motion = [now.x, now.y, now.z].map(Number);
  const force = Math.hypot(...(lastMotion || motion).map((before, axis) => motion[axis] - before));
  lastMotion = motion;
  if (force < JOLT_FORCE) return;
  if (timeStamp - joltAt < JOLTS_WITHIN_MS) shake();
  joltAt = timeStamp;
}

/** Shakes, and asks for the phone's motion where that takes a tap (iOS). Tapping works without it. */
function onTap() {
  if (!hasSession()) return needsWeChat() ? copyLink() : goToLogin();
  tappedAt = performance.now();
  const sensor = /** @type {{ requestPermission?: () => Promise<string> }} */ (self.DeviceMotionEvent || {});
  if (sensor.requestPermission && !isRainEvent()) sensor.requestPermission().then(() => addEventListener('devicemotion', onMotion), () => {});
  shake();
}

/** Shakes for a tap on a falling packet. Returns false if it is too early: such a tap is dropped, and not queued. */
function onCatch() {
  if (isBusy('shake') || client.restMs() > 0) return false;
  shake();
  return true;
}

/** @param {PointerEvent} event */
function notePress({ clientX: x, clientY: y, target }) {
  const at = performance.now();
  const isQuick = at - press.at < TAPPING_MS;
  const isDouble = isQuick && Math.hypot(x - press.x, y - press.y) < DOUBLE_TAP_PX;
  const isChasing = element('rain').contains(/** @type {Node} */ (target)) || (isQuick && press.isChasing);
  press = { at, x, y, isDouble, isChasing };
  // A link that is shown for copying has to survive the long press on it.
  if (target !== element('toast') || !element('toast').matches('.lasting')) fill('toast');
}

/**
 * Returns true if a click only continues the user's tapping. One by a key or a screen reader has no `detail`.
 * @param {MouseEvent} click
 */
const isStray = (click) => click.detail > 0 && (press.isDouble || press.isChasing);

/** @param {Event} event */
function swallow(event) {
  event.preventDefault();
  event.stopPropagation();
}

/**
 * Keeps a poster that appears under a tapping finger from taking the user away in the middle of a round.
 * @param {MouseEvent} click
 */
function onAdvertTap(click) {
  if (performance.now() <= tappedAt + TAPPING_MS) {
    swallow(click);
    if (hasSession()) onTap();
  } else if (isRainEvent() && isStray(click)) {
    swallow(click);
  }
}

/** @param {MouseEvent} click */
function onDone(click) {
  if (isStray(click) && performance.now() < openedAt + AMOUNT_GUARD_MS) return;
  closeDialog();
}

/** Keeps a tapping finger and a held key from hiding an amount, and from following a sponsor's link. */
function guardTaps() {
  addEventListener('pointerdown', notePress, true);
  element('advert').addEventListener('click', onAdvertTap, true);
  element('card').addEventListener('click', (click) => isStray(click) && swallow(click), true);
  element('won').addEventListener('keydown', (event) => event.repeat && ['Enter', ' '].includes(event.key) && swallow(event));
}

function listenToControls() {
  element('shake').onclick = onTap;
  element('open').onclick = openPacket;
  element('done').onclick = onDone;
  element('copy').onclick = copyLink;
  element('share').onclick = sharePage;
  element('withdraw').onclick = withdraw;
  element('login').onclick = goToLogin;
  element('to-rules').onclick = goToRules;
  element('won').addEventListener('cancel', (event) => element('done').hidden && event.preventDefault());
  element('won').addEventListener('close', () => {
    showSituation();
    fill('status', situation());
    if (!isDialogOpen()) illustrate('card', {});
  });
  for (const loaded of ['load', 'loadedmetadata']) element('card').addEventListener(loaded, fitToPoster, true);
}

function listen() {
  listenToControls();
  guardTaps();
  startRain(onCatch, showSituation);
  startSound();
  addEventListener('message', fillFrame);
  addEventListener('keydown', ({ key, target }) => key === ' ' && target === document.body && shake());
  addEventListener('devicemotion', onMotion);
  document.addEventListener('visibilitychange', () => document.hidden || refreshMoney());
  document.addEventListener('visibilitychange', () => document.hidden && prolongVisit());
  addEventListener('pagehide', prolongVisit);
  on('session', showSituation);
  on('chances', showSituation);
  on('phase', onPhase);
  on('event', onEvent);
  listedFor = listBasis();
  on('event', listIfOutdated);
  // This finds an expired session while there is time to log in.
  on('soon', () => attempt(client.connect()));
  // A list does the same, but a page that stays open through a restore may never ask for one.
  on('quiet', () => hasSession() && attempt(client.recover()));
  on('payout', showMoney);
  on('ticket', () => isDialogOpen() || showPacket());
  on('media', () => isDialogOpen() && illustrate('card', client.state));
}

async function start() {
  takeToken();
  if (session.isLeaving) return;
  watchOtherTabs();
  addEventListener('hashchange', () => location.reload());
  document.documentElement.lang = language;
  document.title = text.title;
  for (const place of document.querySelectorAll('[data-text]')) {
    place.textContent = String(text[/** @type {keyof typeof text} */ (place.getAttribute('data-text'))]);
  }
  element('sound').setAttribute('aria-label', text.sound);
  element('share').setAttribute('aria-label', text.share);
  await askAboutOffer();
  if (session.isLeaving) return;
  if (isOwnersPhone()) recallCode();
  const reading = readEvent();
  await Promise.race([reading, sleep(BRAND_WITHIN_MS)]);
  lastPhase = phase;
  listen();
  onEvent();
  followEvent();
  keepLoginFresh(() => !canWin() && !isDialogOpen() && !isBusy('shake') && !isWithdrawing());
  element('main').classList.remove('loading');
  if (hasSession()) {
    listUntilAnswered();
    watchMoney();
    preDownload();
  }
  // The page works without it.
  if (navigator.serviceWorker) navigator.serviceWorker.register('worker.js').catch(() => {});
  if (isPacketWaiting()) showPacket();
  // The race would swallow a late exception.
  await reading;
}

// notices.js hides the page from a browser that is too old.
if (!element('main').hidden) start();
