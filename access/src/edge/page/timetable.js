// Follows the event: reads its description, counts down, shows the rounds, and connects shortly before each.
//
// Invariant: the page makes no call by itself at the start or end of a round, when the whole crowd would make it. In
// the minutes before a round, it reads the description only rarely.

import { Refusal, connectAt, phaseAt } from '../../../js/hongbao.js';
import { element, emit, fill, jittered, make } from './dom.js';
import { asRefusal, client, known } from './session.js';
import { countdownText, dayText, momentText, text, timeText } from './texts.js';

/** @import { Phase, PublicEvent, Shaken, Slot } from '../../../js/hongbao.js' */

const TICK_MS = 250;
const ROUNDS_SHOWN = 3;
/** Pauses between two readings of the event: while a crowd is there, at other times, and when the last one is in doubt. */
const READ_RARELY_MS = 120000;
const READ_OFTEN_MS = 5000;
const READ_SOON_MS = 2000;
/** The pause while the event is paused, which keeps its crowd. */
const READ_PAUSED_MS = 15000;
/** Time before a round in which its crowd gathers. */
const GATHERING_MS = 600000;
/** Time after which no cache has a description from before a shake. */
const CACHED_MAX_MS = 6000;
/** The page's clock lags, because nodes tell the time in whole seconds. */
const CLOCK_LAG_MAX_MS = 1500;

/** @type {Phase | undefined} The phase on the screen; undefined while it is unknown. */
export let phase;
/** @type {Phase | undefined} The phase that a shake reported against the description. */
let corrected;
let readAt = Infinity;
let readPause = READ_SOON_MS;
let quietAt = 0;
/** The nodes' time at which to connect for the next round. */
let connectTime = Infinity;

/**
 * Returns the pause until the next reading. A round's end is read before and after it, because it may have moved.
 * @param {PublicEvent} event
 * @param {number} now
 */
export function readingPause(event, now) {
  if (event.state !== 'open') return jittered(event.state === 'paused' ? READ_PAUSED_MS : READ_RARELY_MS);
  const { name, slot = 0, until = Infinity } = phaseAt(event, now);
  if (name !== 'running' && until - now > GATHERING_MS) return jittered(READ_OFTEN_MS);
  const leftMs = Date.parse(event.slots[slot].end_at) - now;
  const beforeEndMs = leftMs - jittered(READ_OFTEN_MS);
  const isLast = leftMs <= 2 * READ_OFTEN_MS;
  return Math.min(jittered(READ_RARELY_MS), isLast ? leftMs + jittered(READ_SOON_MS) : beforeEndMs);
}

/** Reads the event's description, and plans the next reading. */
export async function readEvent() {
  readAt = Infinity;
  const event = await client.event().catch(asRefusal);
  if (event instanceof Refusal) {
    readAt = performance.now() + jittered(readPause);
    readPause = Math.min(readPause * 2, READ_RARELY_MS);
    return;
  }
  readPause = READ_SOON_MS;
  readAt = performance.now() + readingPause(event, client.now());
  const isNew = JSON.stringify(event) !== JSON.stringify(known.event);
  known.event = event;
  corrected = undefined;
  showTime();
  showRounds();
  const isQuiet = !isNew && phase && phase.name !== 'running' && performance.now() >= quietAt;
  if (isNew || isQuiet) quietAt = performance.now() + jittered(READ_RARELY_MS);
  if (isNew) emit('event');
  if (isQuiet) emit('quiet');
}

/**
 * Corrects the phase by a shake's answer, which is newer than the description.
 * @param {Shaken} shaken
 */
export function learnPhase(shaken) {
  // Nodes resend an unopened packet between slots too.
  if (shaken.outcome === 'packet') return;
  const name = shaken.outcome === 'closed' ? shaken.reason : 'running';
  const until = shaken.outcome === 'closed' && shaken.next_slot_at ? Date.parse(shaken.next_slot_at) : undefined;
  const imminent = corrected || (known.event && phaseAt(known.event, client.now() + CLOCK_LAG_MAX_MS));
  const isExpected = [phase, imminent].some((one) => one && one.name === name && (!until || one.until === until));
  if (!name || isExpected) return;
  corrected = { name, until };
  readAt = performance.now() + jittered(CACHED_MAX_MS);
  showTime();
}

function showTime() {
  const now = client.now();
  if (corrected && corrected.until && corrected.until <= now) corrected = { name: 'running' };
  const before = JSON.stringify(phase);
  phase = corrected || (known.event && phaseAt(known.event, now));
  if (!phase) return;
  const label = phase.name === 'running' ? text.endsIn : text.startsIn;
  const left = phase.until && countdownText(phase.until - now);
  if (!left) fill('timer');
  else if (element('timer').textContent !== `${label} ${left}`) fill('timer', `${label} `, make('b', left));
  if (JSON.stringify(phase) === before) return;
  const planned = phase.name === 'between_slots' && phase.until ? connectAt(phase.until) : Infinity;
  // A user who comes later has only just connected.
  connectTime = planned > now ? planned : Infinity;
  element('main').dataset.phase = phase.name;
  showRounds();
  emit('phase');
}

/**
 * @param {Slot} slot
 * @param {number} index
 * @param {number} current Index of the running or next round.
 */
function roundOf(slot, index, current) {
  const isLive = index === current && phase && phase.name === 'running';
  const remark = isLive ? text.live : dayText(slot.start_at, client.now());
  const round = make('li', make('b', timeText(slot.start_at)), make('small', index < current ? text.ended : remark));
  if (index === current) round.setAttribute('aria-current', 'step');
  return round;
}

/** @param {Slot} slot */
function periodText({ start_at: start, end_at: end }) {
  const now = client.now();
  const isOneDay = dayText(start, now) === dayText(end, now);
  return `${momentText(start, now)} – ${isOneDay ? timeText(end) : momentText(end, now)}`;
}

/** Shows the nearest rounds above the packet, and all of them below. */
function showRounds() {
  const slots = known.event ? known.event.slots : [];
  const isOver = phase && phase.name === 'over';
  const from = (phase && phase.name === 'between_slots' && phase.until) || client.now();
  const current = isOver ? slots.length : slots.filter((slot) => Date.parse(slot.end_at) <= from).length;
  const first = Math.max(0, Math.min(current - 1, slots.length - ROUNDS_SHOWN));
  fill('rounds', ...slots.slice(first, first + ROUNDS_SHOWN).map((slot, at) => roundOf(slot, first + at, current)));
  const times = slots.map(periodText);
  fill('all-rounds', ...times.map((time, index) => make('li', make('span', text.round(index + 1)), make('small', time))));
  element('timetable').hidden = !slots.length;
}

function tick() {
  if (document.hidden) return;
  showTime();
  const isSoon = client.now() >= connectTime;
  if (isSoon) {
    connectTime = Infinity;
    emit('soon');
  }
  if (isSoon || performance.now() >= readAt) readEvent();
}

export function followEvent() {
  setInterval(tick, TICK_MS);
  document.addEventListener('visibilitychange', () => document.hidden || readEvent());
}
