// Dresses the page in the event's title, pictures, colours and words, shows its prizes, rules and terms, and shares it.
//
// Invariants: text stays readable whatever colours and pictures the organiser chooses. Of the organiser's text, only
// https addresses become links.

import { element, fill, make, readNotes, setVariables, showToast, writeNotes } from './dom.js';
import { channel, client, isWeChat, known, pageAddress, session } from './session.js';
import { chooseWords, figureText, isChinese, prizeText, text } from './texts.js';

/** @import { PublicEvent } from '../../../js/hongbao.js' */

/** The same as in page.css. */
const DEFAULT_COLOURS = { background: '#7d0a12', packet: '#c8161d', accent: '#ffd98a' };
const LIGHT_INK = '#fffaf0';
const DARK_INK = '#24120c';
/** WCAG's minimum for large text. */
const CONTRAST_MIN = 3;
/** The opacity of the plates behind text on a picture, in hexadecimal: 85%. */
const PLATE_ALPHA = 'd9';
/** A user who returns sooner than this is still on the same visit. */
const VISIT_GAP_MS = 1800000;

/** `[text](https://…)`. The address may hold pairs of brackets. */
const NAMED_LINK = /\[([^[\]]+)\]\((https:\/\/(?:[^\s()]|\([^\s()]*\))+)\)/;
/** An address ends before other scripts, brackets and a sentence's punctuation. */
const BARE_LINK = /https:\/\/[\w.~:/?#@!$&*+,;=%-]*[\w/#=%-]/;
/** The number of a site's registration in China. It begins with the province's sign. */
const ICP_NUMBER = /[\u4e00-\u9fff]\s?ICP\s?[备证]\s?\d+\s?号(?:-\d+[A-Z]?)?/;
const ICP_REGISTRY = 'https://beian.miit.gov.cn/';
const RULES_LINKS = new RegExp(`${NAMED_LINK.source}|(${BARE_LINK.source})`);
const FOOTER_LINKS = new RegExp(`${RULES_LINKS.source}|${ICP_NUMBER.source}`);

/** @type {string | undefined} The event whose visit has been counted, by this document or an earlier one. */
let visitedEvent;

/**
 * Returns the contrast ratio of two colours, by the formula of WCAG 2.
 * @param {string[]} colours
 */
function contrast(...colours) {
  const luminances = colours.map((colour) => {
    const channels = [1, 3, 5].map((at) => parseInt(colour.slice(at, at + 2), 16) / 255);
    const [red, green, blue] = channels.map((part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
  });
  return Math.max(...luminances) / Math.min(...luminances);
}

/** @param {typeof DEFAULT_COLOURS} colours */
function paint(colours) {
  const { style } = document.documentElement;
  for (const [name, colour] of Object.entries(colours)) {
    const ink = contrast(colour, LIGHT_INK) > contrast(colour, DARK_INK) ? LIGHT_INK : DARK_INK;
    style.setProperty(`--${name}`, colour);
    style.setProperty(`--on-${name}`, ink);
    style.setProperty(`--accent-on-${name}`, contrast(colour, colours.accent) >= CONTRAST_MIN ? colours.accent : ink);
  }
  style.setProperty('--plate', colours.background + PLATE_ALPHA);
  element('theme').setAttribute('content', colours.background);
}

/**
 * Returns the address of a brand's picture. A balancer may serve the edge under a path.
 * @param {string} url
 */
const besidePage = (url) => url.replace(/^\//, '');

/**
 * Shows a picture of the brand. One that a busy node refuses leaves its place empty, so that nothing moves.
 * @param {string} id
 * @param {string | undefined} url
 * @param {string} alt
 */
function showPicture(id, url, alt) {
  if (!url) return fill(id);
  const picture = Object.assign(make('img'), { alt, src: besidePage(url) });
  picture.onerror = () => picture.style.setProperty('visibility', 'hidden');
  fill(id, picture);
}

/**
 * Gives page.css the brand's own packet. The drawn one stays until the picture has loaded.
 * @param {string | undefined} url
 */
function showOwnPacket(url) {
  const main = element('main');
  if (!url) return main.classList.remove('own-packet');
  const picture = new Image();
  picture.onload = () => {
    setVariables(main, { 'packet-picture': `url(${JSON.stringify(picture.src)})` });
    main.classList.add('own-packet');
  };
  picture.src = besidePage(url);
}

/** @param {string | undefined} url */
function showBackdrop(url) {
  element('main').classList.toggle('pictured', Boolean(url));
  element('backdrop').hidden = !url;
  element('backdrop').style.backgroundImage = url ? `url(${JSON.stringify(besidePage(url))})` : '';
}

/** @param {PublicEvent['prizes']} prizes */
function showPrizes(prizes) {
  element('main').classList.toggle('with-prizes', Boolean(prizes));
  if (!prizes) return fill('prizes');
  const figures = [[text.pool, prizeText(prizes.total_fen)], [text.top, prizeText(prizes.top_fen)], [text.count, figureText(prizes.count)]];
  fill('prizes', ...figures.map(([label, figure]) => make('div', make('dt', label), make('dd', figure))));
}

/**
 * Splits a line into text and links.
 * @param {string} line
 * @param {RegExp} links
 * @returns {(Node | string)[]}
 */
function withLinks(line, links) {
  const found = links.exec(line);
  if (!found) return [line];
  const [whole, label, target, bare] = found;
  const link = Object.assign(make('a', label || whole), { href: target || bare || ICP_REGISTRY, target: '_blank', rel: 'noopener noreferrer' });
  return [line.slice(0, found.index), link, ...withLinks(line.slice(found.index + whole.length), links)];
}

/**
 * @param {string[]} lines
 * @param {RegExp} [links]
 */
function paragraphs(lines, links) {
  return lines.filter((line) => line.trim()).map((line) => make('p', ...(links ? withLinks(line, links) : [line])));
}

/** @param {PublicEvent} event */
export function showBrand({ name, brand, prizes, terms }) {
  chooseWords(brand);
  document.title = brand.title || name || text.title;
  fill('title', document.title);
  fill('description', ...(brand.description ? [brand.description] : []));
  paint({ ...DEFAULT_COLOURS, ...brand.colours });
  showPicture('logo', brand.logo_url, document.title);
  showPicture('banner', brand.banner_url, document.title);
  showBackdrop(brand.background_url);
  showOwnPacket(brand.packet_url);
  showPrizes(prizes);
  const sections = terms[isChinese ? 'zh' : 'en'] || [];
  fill('rules-text', ...paragraphs((brand.rules || '').split('\n'), RULES_LINKS));
  fill('terms-text', ...sections.map(({ heading, lines }) => make('div', make('h3', heading), ...paragraphs(lines))));
  fill('footer', ...paragraphs((brand.footer || '').split('\n'), FOOTER_LINKS));
  element('rules').hidden = !brand.rules;
  element('terms').hidden = !sections.length;
  element('to-rules').hidden = !brand.rules && !sections.length;
  element('share').hidden = !brand.description && !brand.share_url;
}

export function goToRules() {
  const parts = ['rules', 'terms'].map(element).filter((part) => !part.hidden);
  for (const part of parts) part.setAttribute('open', '');
  /** @type {HTMLElement} */ (parts[0].firstElementChild).focus();
  parts[0].scrollIntoView();
}

/** Copies the page's link, or shows it for the user to copy. Apps' web views often lack the newer clipboard API. */
export function copyLink() {
  showToast(pageAddress(), 'lasting');
  const selection = /** @type {Selection} */ (getSelection());
  selection.selectAllChildren(element('toast'));
  if (!document.execCommand('copy')) return;
  selection.removeAllRanges();
  showToast(text.copied);
}

export function sharePage() {
  // Only WeChat's own menu can share from inside it.
  if (isWeChat) return showToast(text.shareByMenu, 'pointing');
  const phone = /** @type {{ share?: (data: ShareData) => Promise<void> }} */ (navigator);
  if (!phone.share) return copyLink();
  const sharing = phone.share({ title: document.title, text: String(element('description').textContent), url: pageAddress() });
  sharing.catch((error) => error.name === 'AbortError' || copyLink());
}

/** Notes that the user is here. Returns true if that begins a visit to this event by this channel. */
function notePresence() {
  const { event } = known;
  if (!event || event.state === 'not_announced') return false;
  const key = JSON.stringify([event.id, channel]);
  const now = Date.now();
  const visits = { ...readNotes().visits };
  for (const [other, seenAt] of Object.entries(visits)) {
    if (Math.abs(now - seenAt) > VISIT_GAP_MS) delete visits[other];
  }
  writeNotes({ visits: { ...visits, [key]: now } });
  return !visits[key];
}

/** Counts the visit, unless a reload or the login has only continued it. */
export function reportVisit() {
  const { event } = known;
  // A page that is leaving for the login counts when it is back.
  if (!event || event.state === 'not_announced' || event.id === visitedEvent || session.isLeaving) return;
  visitedEvent = event.id;
  if (notePresence()) client.countVisit(channel);
}

/** Starts the gap between two visits at the end of this one, so that a reload after a long stay is none. */
export function prolongVisit() {
  if (visitedEvent) notePresence();
}
