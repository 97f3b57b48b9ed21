// Celebrates a win in the rain with confetti, and makes the rain's sounds. Those are synthesised, so nothing is downloaded.
//
// Invariant: the page is silent until the user turns the sound on.

import { element, fill, make, prefersStillness, randomBetween, readNotes, setVariables, showToast, writeNotes } from './dom.js';
import { text } from './texts.js';

const CONFETTI_COUNT = 36;
/** The highest point of a piece's flight, from the amount: to either side in vw, and upwards in vh. */
const CONFETTI_SPREAD_VW = 48;
const CONFETTI_RISE_VH = { low: 15, high: 70 };
const CONFETTI_TURN_DEG = 540;
const CONFETTI_FLIGHT_MS = { low: 1300, high: 2100 };

/** The pentatonic scale, in Hz. */
const PITCH = { do: 1047, re: 1175, mi: 1319, sol: 1568, la: 1760, highDo: 2093 };
const TUNES = {
  tap: [PITCH.sol],
  start: [PITCH.do, PITCH.do, PITCH.sol],
  packet: [PITCH.mi, PITCH.la],
  win: [PITCH.do, PITCH.re, PITCH.mi, PITCH.sol, PITCH.la, PITCH.highDo],
};
const NOTE_EVERY_S = 0.08;
const NOTE_LENGTH_S = 0.35;
/** A note fades from the first gain to the second, like a bell. */
const NOTE_GAIN = { start: 0.15, end: 0.001 };

/** Safari before 14.1 has the prefix. */
const audioHost = /** @type {{ AudioContext?: typeof AudioContext, webkitAudioContext?: typeof AudioContext }} */ (self);

let isSoundOn = Boolean(readNotes().isSoundOn);
/** @type {AudioContext | undefined} */
let audio;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let confettiTimer;

/** The switch is shown only in the rain. Other events have neither sound nor confetti. */
const isFestive = () => !element('sound').hidden;

/** Starts the audio, which browsers allow only during a tap. A phone call suspends it again. */
function wakeAudio() {
  const Context = audioHost.AudioContext || audioHost.webkitAudioContext;
  if (!isSoundOn || !isFestive() || !Context) return;
  audio = audio || new Context();
  if (audio.state !== 'running') audio.resume().catch(() => {});
}

/** @param {keyof typeof TUNES} tune */
export function playSound(tune) {
  if (!audio || !isSoundOn || !isFestive() || document.hidden) return;
  for (const [index, pitch] of TUNES[tune].entries()) {
    const start = audio.currentTime + index * NOTE_EVERY_S;
    const tone = audio.createOscillator();
    const volume = audio.createGain();
    tone.frequency.value = pitch;
    volume.gain.setValueAtTime(NOTE_GAIN.start, start);
    volume.gain.exponentialRampToValueAtTime(NOTE_GAIN.end, start + NOTE_LENGTH_S);
    tone.connect(volume);
    volume.connect(audio.destination);
    tone.start(start);
    tone.stop(start + NOTE_LENGTH_S);
  }
}

function toggleSound() {
  isSoundOn = !isSoundOn;
  writeNotes({ isSoundOn });
  element('sound').setAttribute('aria-pressed', String(isSoundOn));
  showToast(isSoundOn ? text.soundOn : text.soundOff);
  wakeAudio();
  playSound('packet');
}

export function startSound() {
  element('sound').setAttribute('aria-pressed', String(isSoundOn));
  element('sound').onclick = toggleSound;
  for (const gesture of ['touchend', 'click']) addEventListener(gesture, wakeAudio, true);
}

function makeConfetto() {
  const piece = make('i');
  setVariables(piece, {
    x: `${randomBetween(-CONFETTI_SPREAD_VW, CONFETTI_SPREAD_VW)}vw`,
    y: `${-randomBetween(CONFETTI_RISE_VH.low, CONFETTI_RISE_VH.high)}vh`,
    turn: `${randomBetween(-CONFETTI_TURN_DEG, CONFETTI_TURN_DEG)}deg`,
    time: `${randomBetween(CONFETTI_FLIGHT_MS.low, CONFETTI_FLIGHT_MS.high)}ms`,
  });
  return piece;
}

/** Celebrates the amount that has just appeared. */
export function celebrate() {
  playSound('win');
  if (!isFestive() || prefersStillness()) return;
  fill('confetti', ...Array.from({ length: CONFETTI_COUNT }, makeConfetto));
  clearTimeout(confettiTimer);
  confettiTimer = setTimeout(() => fill('confetti'), CONFETTI_FLIGHT_MS.high);
}
