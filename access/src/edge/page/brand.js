// Dresses the page in the event's title, pictures and colours, and shows its rules and terms.
//
// Invariant: text stays readable whatever colours the organiser chooses.

import { element, fill, make } from './dom.js';
import { isChinese, text } from './texts.js';

/** @import { PublicEvent } from '../../../js/hongbao.js' */

/** The same as in page.css. */
const DEFAULT_COLOURS = { background: '#7d0a12', packet: '#c8161d', accent: '#ffd98a' };
const LIGHT_INK = '#fffaf0';
const DARK_INK = '#24120c';
/** WCAG's minimum for large text. */
const CONTRAST_MIN = 3;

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
  element('theme').setAttribute('content', colours.background);
}

/**
 * Shows a picture of the brand. One that a busy node refuses leaves its place empty, so that nothing moves.
 * @param {string} id
 * @param {string | undefined} url
 * @param {string} alt
 */
function showPicture(id, url, alt) {
  if (!url) return fill(id);
  // A balancer may serve the edge under a path.
  const src = url.replace(/^\//, '');
  const picture = Object.assign(make('img'), { alt, src });
  picture.onerror = () => picture.style.setProperty('visibility', 'hidden');
  fill(id, picture);
}

/** @param {string[]} lines */
const paragraphs = (lines) => lines.filter((line) => line.trim()).map((line) => make('p', line));

/** @param {PublicEvent} event */
export function showBrand({ name, brand, terms }) {
  document.title = brand.title || name || text.title;
  fill('title', document.title);
  paint({ ...DEFAULT_COLOURS, ...brand.colours });
  showPicture('logo', brand.logo_url, document.title);
  showPicture('banner', brand.banner_url, document.title);
  const sections = terms[isChinese ? 'zh' : 'en'] || [];
  fill('rules-text', ...paragraphs((brand.rules || '').split('\n')));
  fill('terms-text', ...sections.map(({ heading, lines }) => make('div', make('h3', heading), ...paragraphs(lines))));
  element('rules').hidden = !brand.rules;
  element('terms').hidden = !sections.length;
  element('to-rules').hidden = !brand.rules && !sections.length;
}

export function goToRules() {
  const parts = ['rules', 'terms'].map(element).filter((part) => !part.hidden);
  for (const part of parts) part.setAttribute('open', '');
  /** @type {HTMLElement} */ (parts[0].firstElementChild).focus();
  parts[0].scrollIntoView();
}
