// The red-packet rain: packets fall during a round, and the round ends with the user's sum.
//
// Invariant: a falling packet is only a button. It holds nothing, and the node's answer to the shake decides.
//
// A fixed pool of packets falls by a CSS animation of `transform`, so no script runs between two frames.

import { playSound } from './celebration.js';
import { element, fill, isBusy, isDialogOpen, make, prefersStillness, randomBetween, setVariables } from './dom.js';
import { client, hasSession, known } from './session.js';
import { moneyText, text } from './texts.js';
import { phase } from './timetable.js';
import { packetsSince } from './winnings.js';

/** @typedef {{ id?: string, start: number, end: number }} Round */

const DROP_COUNT = 10;
/** Packets take turns at these two speeds. Random ones would bunch them, and leave gaps. */
const FALLS_MS = [2800, 3700];
const DROP_SCALE = { low: 0.8, high: 1.15 };
const DROP_TILT_DEG = 24;
const DROP_DRIFT_PX = 16;
/** Successive packets are this share of the width apart. The golden ratio spreads them evenly, and never repeats. */
const LANE_STEP = 0.618;
/** Time for which the sum of a round covers the rain of the next. */
const SUM_OVER_RAIN_MS = 5000;
/** A user who returns later than this was not there when the round ended. */
const SUM_WITHIN_MS = 60000;

let lane = Math.random();
/** The width of the screen for which the rain was measured. */
let measuredWidth = 0;
/** @type {{ x: number, y: number } | undefined} The place of the tap whose shake is under way. */
let caughtAt;
/** @type {Round | undefined} The round that the user is in. */
let currentRound;
/** @type {Round | undefined} The round whose sum is still to be shown. */
let endedRound;
/** The packets of earlier sums. One that is opened late would else count in the next round too. */
const summedIds = new Set();
/** @type {ReturnType<typeof setTimeout> | undefined} */
let sumTimer;

export const isRainEvent = () => Boolean(known.event && known.event.brand.game === 'rain');
export const isRaining = () => !element('rain').hidden;

/**
 * Gives a packet a new course for its next fall.
 * @param {HTMLElement} drop
 */
function aimDrop(drop) {
  lane = (lane + LANE_STEP) % 1;
  drop.className = 'drop';
  setVariables(drop, {
    lane,
    drift: `${randomBetween(-DROP_DRIFT_PX, DROP_DRIFT_PX)}px`,
    tilt: `${randomBetween(-DROP_TILT_DEG, DROP_TILT_DEG)}deg`,
    size: randomBetween(DROP_SCALE.low, DROP_SCALE.high),
  });
}

/** @param {number} index */
function makeDrop(index) {
  const drop = make('div', make('i'));
  const fallMs = FALLS_MS[index % FALLS_MS.length];
  drop.style.animationDuration = `${fallMs}ms`;
  // Each begins part of the way down, so that the sky is full from the first moment.
  drop.style.animationDelay = `${(-index / DROP_COUNT) * fallMs}ms`;
  drop.addEventListener('animationiteration', () => aimDrop(drop));
  aimDrop(drop);
  return drop;
}

/** Fits the sky to the screen. A browser's bars come and go while it scrolls, so only a new width counts. */
function measureSky() {
  if (!isRaining() || innerWidth === measuredWidth) return;
  measuredWidth = innerWidth;
  setVariables(element('scene'), { screen: `${innerHeight}px` });
  setVariables(element('rain'), { fall: `${element('rain').offsetHeight}px` });
}

/**
 * Starts, pauses or ends the rain.
 * @param {boolean} canWin
 */
export function showRain(canWin) {
  const sky = element('rain');
  const shouldRain = canWin && isRainEvent() && !prefersStillness();
  sky.classList.toggle('paused', isDialogOpen() || document.hidden);
  if (shouldRain === isRaining()) return;
  sky.hidden = !shouldRain;
  element('main').classList.toggle('raining', shouldRain);
  fill('rain', ...Array.from({ length: shouldRain ? DROP_COUNT : 0 }, (_, index) => makeDrop(index)));
  measuredWidth = 0;
  measureSky();
}

/**
 * Shows a short effect in the sky.
 * @param {'burst' | 'ripple' | 'miss'} kind
 * @param {{ x: number, y: number }} place
 * @param {string} [words]
 */
function showEffect(kind, { x, y }, words = '') {
  const effect = Object.assign(make('span', words), { className: kind });
  Object.assign(effect.style, { left: `${x}px`, top: `${y}px` });
  effect.addEventListener('animationend', () => effect.remove());
  element('rain').append(effect);
}

/** Says at the place of the tap that the node's answer was no packet. */
export function showMiss() {
  if (caughtAt && isRaining()) showEffect('miss', caughtAt, text.missed);
  caughtAt = undefined;
}

/**
 * @param {() => boolean} onCatch Shakes, and returns false if it is too early for that.
 * @param {() => void} onChange Called when the rain may have to start or stop.
 */
export function startRain(onCatch, onChange) {
  const sky = element('rain');
  sky.addEventListener('pointerdown', ({ target, button, clientX, clientY }) => {
    const drop = /** @type {HTMLElement} */ (target).closest('.drop');
    if (!drop || button) return;
    const { left, top } = sky.getBoundingClientRect();
    const place = { x: clientX - left, y: clientY - top };
    // A packet whose tap sent nothing keeps falling, and can still be caught.
    if (!onCatch()) return showEffect('ripple', place);
    caughtAt = place;
    drop.classList.add('caught');
    showEffect('burst', place);
    playSound('tap');
  });
  element('won').addEventListener('close', () => (caughtAt = undefined));
  addEventListener('resize', measureSky);
  document.addEventListener('visibilitychange', onChange);
  matchMedia('(prefers-reduced-motion: reduce)').addListener(onChange);
}

function hideSum() {
  clearTimeout(sumTimer);
  fill('sum');
}

/** Notes the start and the end of the user's round. A pause ends none, and one round may follow another at once. */
export function followRound() {
  if (!phase || phase.name === 'paused' || !known.event || !isRainEvent()) return;
  const now = client.now();
  const isRunning = phase.name === 'running';
  // A shake can tell of a round before the timetable has it.
  const slot = isRunning && phase.slot !== undefined ? known.event.slots[phase.slot] : undefined;
  const isOther = currentRound && currentRound.id && slot && slot.id !== currentRound.id;
  if (currentRound && (!isRunning || isOther)) {
    endedRound = now - currentRound.end < SUM_WITHIN_MS ? currentRound : undefined;
    currentRound = undefined;
  }
  if (!isRunning) return;
  if (!currentRound) hideSum();
  const round = currentRound || { start: now, end: Infinity };
  currentRound = slot ? { id: slot.id, start: Math.min(round.start, Date.parse(slot.start_at)), end: Date.parse(slot.end_at) } : round;
}

/** @param {Round} round */
function sumOf(round) {
  const since = packetsSince(round.start);
  if (!since) return [make('p', text.caughtUnknown)];
  const packets = since.filter((packet) => !summedIds.has(packet.packet_id));
  if (!packets.length) return [make('p', phase && phase.name === 'over' ? text.caughtNoneAtEnd : text.caughtNone)];
  for (const packet of packets) summedIds.add(packet.packet_id);
  const fen = packets.reduce((sum, packet) => sum + packet.amount_fen, 0);
  return [make('p', text.caught(packets.length)), make('b', moneyText(fen))];
}

/** Shows the sum of a round that has ended, once its last shake is answered and its last packet is opened. */
export function showSum() {
  if (!endedRound || isDialogOpen() || isBusy('shake') || client.state.ticket) return;
  const round = endedRound;
  endedRound = undefined;
  if (!hasSession()) return;
  hideSum();
  fill('sum', make('h2', text.roundOver), ...sumOf(round));
  if (currentRound) sumTimer = setTimeout(hideSum, SUM_OVER_RAIN_MS);
}
