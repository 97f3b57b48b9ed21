// Downloads the sponsors' pictures, videos and H5 pages ahead of time, and shows them with their links.
//
// Invariant: a sponsor's script runs only in a frame without an origin, and never while a packet is unopened.

import { Refusal } from '../../../js/hongbao.js';
import { element, emit, fill, jittered, make, named, prefersStillness, sleep } from './dom.js';
import { attempt, channel, client, hasSession, keep, kept, known } from './session.js';
import { text } from './texts.js';

/** @import { Look, Manifest } from '../../../js/hongbao.js' */
/** @import { Picked } from './session.js' */

const DOWNLOAD_PAUSE_FIRST_MS = 1000;
const DOWNLOAD_PAUSE_MAX_MS = 60000;

/** @type {Record<string, string>} */
const TYPES = {
  avif: 'image/avif', gif: 'image/gif', jpeg: 'image/jpeg', jpg: 'image/jpeg', png: 'image/png', svg: 'image/svg+xml',
  webp: 'image/webp', mp4: 'video/mp4', webm: 'video/webm', mp3: 'audio/mpeg', html: 'text/html', css: 'text/css',
  js: 'text/javascript', mjs: 'text/javascript', json: 'application/json', wasm: 'application/wasm',
};

/** @type {{ name: string, blob: Blob, url?: string, isVideo: boolean }[]} The files that this browser has. */
let media = [];

/**
 * @template {{ name: string }} T
 * @param {string} page
 * @param {T[]} files
 */
const filesOf = (page, files) => files.filter(({ name }) => name.startsWith(`${page}.`) || name.startsWith(`${page}/`));

/** @param {{ name: string }} file */
const pageOf = ({ name }) => name.replace(/\/.*|\.[^./]*$/, '');

/**
 * Picks the files of a manifest that this page can show. The version is 0 if that leaves a page without any.
 * @param {Manifest} manifest
 * @returns {Picked}
 */
function pick({ version, files: all }) {
  const typed = all.map((file) => ({ ...file, type: String(TYPES[file.name.replace(/.*\./, '').toLowerCase()]) }));
  const player = document.createElement('video');
  // The pictures in the folder of an H5 are only parts of it. One beside the folder is shown in its place.
  const h5 = all.filter(({ name }) => /\/.*\.html?$/i.test(name)).map((file) => `${pageOf(file)}/`);
  const files = typed
    .filter(({ name }) => !h5.some((folder) => name.startsWith(folder)))
    .filter(({ type }) => type.startsWith('image') || (type.startsWith('video') && player.canPlayType(type)));
  for (const page of all.filter((file) => file.name === `${pageOf(file)}/index.html`).map(pageOf)) {
    if (!filesOf(page, files).length) files.push(...typed.filter(({ name }) => name.startsWith(`${page}/`)));
  }
  return { version: all.every((file) => filesOf(pageOf(file), files).length) ? version : 0, files };
}

/**
 * Loads picked files, from the browser's storage if they are there, and forgets all others. Throws a refusing response.
 * @param {Picked} picked
 * @param {RequestInit} [options]
 */
async function load(picked, options) {
  // An insecure origin has only the HTTP cache, which the browser empties sooner.
  const cache = self.caches && (await caches.open('resources').catch(() => undefined));
  const loaded = [];
  for (const { name, digest, type, size_bytes: size } of picked.files) {
    const path = `v1/resources/${digest}`;
    const whole = async (/** @type {Response | undefined} */ answer) => {
      if (!answer) return undefined;
      if (!answer.ok) throw answer;
      const content = await answer.blob();
      return content.size === size ? new Blob([content], { type }) : undefined;
    };
    const cached = cache && (await whole(await cache.match(path)));
    // The HTTP cache would keep a damaged file for good.
    const fetched = async (/** @type {RequestCache} */ mode) => whole(await fetch(path, { cache: mode, ...options }));
    const blob = cached || (await fetched('default')) || (await fetched('reload'));
    if (!blob) throw new Error(`${name} is damaged`);
    if (cache && !cached) await cache.put(path, new Response(blob)).catch(() => {});
    // An SVG may hold scripts, and the address of a blob would give them the origin that has the session.
    const url = type === TYPES.svg ? `data:${type},${encodeURIComponent(await new Response(blob).text())}` : undefined;
    loaded.push({ name, blob, url, isVideo: type.startsWith('video') });
  }
  client.resources = picked.version;
  media = loaded;
  keep({ picked });
  emit('media');
  if (!cache) return;
  for (const { url } of await cache.keys()) {
    if (!picked.files.some(({ digest }) => url.endsWith(digest))) cache.delete(url);
  }
}

/** Downloads the version that is meant for this user when it is the user's turn. Throws a refusal. */
async function download() {
  const answer = await attempt(client.manifest());
  if (answer instanceof Refusal) {
    if (answer.code === 'not_found') return load({ version: 0, files: [] });
    throw answer;
  }
  const picked = pick(answer.manifest);
  if (media.length && JSON.stringify(picked) === JSON.stringify(kept.picked)) return;
  await sleep(answer.beginInMs);
  const { connection } = /** @type {{ connection?: { type: string } }} */ (navigator);
  const isCellular = connection && connection.type === 'cellular';
  if (!answer.manifest.wifi_only || !isCellular) await load(picked);
}

/** @param {unknown} failure */
function retryAfterMs(failure) {
  if (failure instanceof Response) return Number(failure.headers.get('retry-after')) * 1000 || 0;
  return failure instanceof Refusal ? failure.retryAfterMs : 0;
}

/** Restores the files of the last visit without the network, then downloads until that succeeds. */
export async function preDownload() {
  if (kept.picked) await load(kept.picked, { cache: 'only-if-cached', mode: 'same-origin' }).catch(() => {});
  for (let pause = DOWNLOAD_PAUSE_FIRST_MS; hasSession(); pause = Math.min(pause * 2, DOWNLOAD_PAUSE_MAX_MS)) {
    try {
      return await download();
    } catch (failure) {
      await sleep(jittered(Math.max(pause, retryAfterMs(failure))));
    }
  }
}

/**
 * Gives a sandbox the files of its page, also after it has reloaded itself.
 * @param {MessageEvent} message
 */
export function fillFrame({ source, data }) {
  const asking = [...document.querySelectorAll('iframe')].find(({ contentWindow }) => contentWindow === source);
  if (!asking || !asking.contentWindow || data !== 'ready') return;
  asking.hidden = false;
  const files = new Map(filesOf(asking.name, media).map(({ name, blob }) => [name.slice(asking.name.length + 1), { blob }]));
  asking.contentWindow.postMessage(files, '*');
}

/**
 * Makes a page's H5, or the file that fits the kind, or else its first one, if it has any.
 * @param {Look} look
 */
function artworkOf({ page, kind, sponsor }) {
  const files = page ? filesOf(page, media) : [];
  const file = files.find(({ isVideo }) => isVideo === (kind === 'video')) || files[0];
  if (!file) return [];
  const label = sponsor || text.greeting;
  if (files.some(({ name }) => name === `${page}/index.html`)) {
    // A script that hangs or takes the focus must not stand between a user and a packet.
    if (client.state.ticket) return [];
    // The frame is hidden until it asks for its files: with the node away it may not load.
    return [Object.assign(make('iframe'), { sandbox: 'allow-scripts', src: 'frame.html', title: label, name: page, hidden: true })];
  }
  file.url = file.url || URL.createObjectURL(file.blob);
  if (!file.isVideo) return [Object.assign(make('img'), { alt: label, src: file.url })];
  const autoplay = !prefersStillness();
  const video = Object.assign(make('video'), { controls: true, muted: true, playsInline: true, autoplay, src: file.url });
  video.setAttribute('aria-label', label);
  return [video];
}

/**
 * Makes the sponsor's link, if it has one. No link leads a user away from an unopened packet.
 * @param {Look} look
 */
function linkOf({ page, sponsor }) {
  const links = known.event && !client.state.ticket ? known.event.brand.links : [];
  const link = links.find((one) => one.sponsor === sponsor && (!page || one.pages.includes(page)));
  if (!link) return [];
  const anchor = make('a', ...text.visit(named(link.sponsor)));
  anchor.onclick = () => void client.countClick(channel, link.sponsor);
  return [Object.assign(anchor, { href: link.url, target: '_blank', rel: 'noopener noreferrer sponsored' })];
}

/**
 * Fills a card with a sponsor's artwork and link, or hides it if there is neither.
 * @param {string} id
 * @param {Look} look
 */
export function illustrate(id, look) {
  const artwork = artworkOf(look);
  fill(id, ...artwork, ...linkOf(look));
  element(id).hidden = !element(id).hasChildNodes();
  element(id).classList.toggle('filled', artwork.length > 0);
}
