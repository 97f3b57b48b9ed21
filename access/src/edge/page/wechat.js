// Talks to WeChat: configures its JS-SDK, sets the share cards, and has the user confirm a transfer.
//
// Invariants: the SDK loads only inside WeChat, and only if the cluster names a signer. No address that goes to WeChat
// or to the signer has a fragment, which is where a token arrives.

import { fetchRequest } from '../../../js/hongbao.js';
import { sleep } from './dom.js';
import { isWeChat, known, pageAddress, session, wxConfigUrl } from './session.js';

/** @import { Confirmation, Dialogue, PublicEvent } from '../../../js/hongbao.js' */
/** @typedef {{ err_msg?: string, checkResult?: string | object }} BridgeResult */
/** @typedef {{ invoke(name: string, argument: object, answer: (result?: BridgeResult) => void): void }} Bridge */
/** @typedef {Record<string, (argument: object) => void>} Sdk */

/** The content policy admits this one script (page.rs). */
const SDK_URL = 'https://res.wx.qq.com/open/js/jweixin-1.6.0.js';
const TRANSFER = 'requestMerchantTransfer';
const SHARE_CALLS = ['updateAppMessageShareData', 'updateTimelineShareData'];
/** Time limits for WeChat on the phone, and for a step that needs the network. */
const BRIDGE_WITHIN_MS = 3000;
const SDK_STEP_WITHIN_MS = 8000;

const webView = /** @type {{ WeixinJSBridge?: Bridge, wx?: Sdk, jWeixin?: Sdk, __wxjs_environment?: string }} */ (self);
const currentAddress = () => location.href.split('#')[0];
/** WeChat on iOS checks a signature against this address, and on Android against the current one. */
const loadedAddress = currentAddress();

/** @type {Promise<Sdk | undefined> | undefined} The attempt to configure the SDK that is running or has succeeded. */
let sdkAttempt;
/** @type {{ json?: string, setting?: Promise<void> }} The share card that is set or being set. */
let sentCard = {};

/**
 * Awaits an answer that may never come. Returns undefined after the time limit.
 * @template T
 * @param {number} ms
 * @param {Promise<T>} answer
 */
const answerWithin = (ms, answer) => Promise.race([answer, sleep(ms).then(() => undefined)]);

/**
 * Asks the signer for the fields of `wx.config`. Returns null if it does not answer.
 * @param {string} address
 */
function askSigner(address) {
  const url = new URL(String(wxConfigUrl()));
  url.searchParams.set('url', address);
  return fetchRequest({ method: 'GET', url: url.href, headers: {}, timeoutMs: SDK_STEP_WITHIN_MS });
}

/** Returns true if the signer's service is up, even if it has no signature just now. */
export const isSignerUp = async () => Boolean(await askSigner(pageAddress()));

/** Loads a new instance of the SDK. One that was configured before would call `ready` without waiting for WeChat. */
function loadSdk() {
  delete webView.jWeixin;
  delete webView.wx;
  const script = document.createElement('script');
  /** @type {Promise<Sdk | undefined>} */
  const loaded = new Promise((resolve) => {
    script.onload = () => resolve(webView.wx);
    script.onerror = () => resolve(undefined);
  });
  script.src = SDK_URL;
  document.head.append(script);
  return answerWithin(SDK_STEP_WITHIN_MS, loaded).finally(() => script.remove());
}

/**
 * Returns the SDK if WeChat accepts the signature of this address.
 * @param {string} address
 */
async function configureFor(address) {
  const [sdk, answer] = await Promise.all([loadSdk(), askSigner(address)]);
  if (!sdk || !answer) return undefined;
  const { appId, timestamp, nonceStr, signature } = JSON.parse(answer.body);
  if (!signature) return undefined;
  /** @type {Promise<Sdk | undefined>} */
  const verdict = new Promise((resolve) => {
    sdk.config({ appId, timestamp, nonceStr, signature, jsApiList: ['checkJsApi', TRANSFER, ...SHARE_CALLS] });
    // After a refusal the SDK calls both, `error` first.
    sdk.error(() => resolve(undefined));
    sdk.ready(() => resolve(sdk));
  });
  return answerWithin(SDK_STEP_WITHIN_MS, verdict);
}

async function configureSdk() {
  for (const address of new Set([currentAddress(), loadedAddress])) {
    // A signer may answer with anything, and the SDK is not ours.
    const sdk = await configureFor(address).catch(() => undefined);
    if (sdk) return sdk;
  }
  sdkAttempt = undefined;
  return undefined;
}

/** Returns the configured SDK, or undefined if that fails. The next call then tries again. */
function configuredSdk() {
  sdkAttempt = sdkAttempt || configureSdk();
  return sdkAttempt;
}

/**
 * Calls a function of the SDK. Returns undefined unless it succeeds.
 * @param {Sdk} sdk
 * @param {string} name
 * @param {object} argument
 */
function callSdk(sdk, name, argument) {
  /** @type {Promise<BridgeResult | undefined>} */
  const answer = new Promise((success, fail) => sdk[name]({ ...argument, success, fail }));
  return answerWithin(BRIDGE_WITHIN_MS, answer).catch(() => undefined);
}

/**
 * @param {string} name
 * @param {object} argument
 * @returns {Promise<BridgeResult>}
 */
function callBridge(name, argument) {
  const bridge = /** @type {Bridge} */ (webView.WeixinJSBridge);
  return new Promise((resolve) => bridge.invoke(name, argument, (result) => resolve(result || {})));
}

/** @param {PublicEvent} event */
function shareCardOf({ name, brand }) {
  const picture = brand.share_url || brand.banner_url || brand.logo_url;
  // A balancer may serve the edge under a path.
  const imgUrl = picture ? new URL(picture.replace(/^\//, ''), pageAddress()).href : '';
  return { title: brand.title || name || document.title, desc: brand.description || '', link: pageAddress(), imgUrl };
}

/**
 * @param {Sdk} sdk
 * @param {object} card
 */
async function setShareCards(sdk, card) {
  const answers = await Promise.all(SHARE_CALLS.map((name) => callSdk(sdk, name, card)));
  if (!answers.every(Boolean)) sentCard = {};
}

/** Configures the SDK and sets the share cards, if the cluster uses it. */
export async function startWeChat() {
  if (!isWeChat || !wxConfigUrl() || session.isLeaving) return;
  const sdk = await configuredSdk();
  if (!sdk || !known.event) return;
  const card = shareCardOf(known.event);
  const json = JSON.stringify(card);
  if (json !== sentCard.json) sentCard = { json, setting: setShareCards(sdk, card) };
  await sentCard.setting;
}

/**
 * Reads WeChat's answer to `checkJsApi`. Only a clear yes counts, as in WeChat Pay's sample.
 * @param {BridgeResult | undefined} answer
 */
function obstacleIn(answer) {
  // Android's bridge answers with JSON text, and iOS's with an object.
  const result = String(JSON.stringify(answer && answer.checkResult));
  if (/true/.test(result)) return '';
  return /false/.test(result) ? 'oldWeChat' : 'failed';
}

/**
 * Returns why the user could not confirm a WeChat bill here, as a key of `text`, or an empty text.
 * @returns {Promise<'' | 'miniProgram' | 'outside' | 'oldWeChat' | 'failed' | 'unsigned'>}
 */
export async function obstacleToConfirming() {
  // WeChat adds its bridge some time after the page has loaded.
  if (isWeChat && !webView.WeixinJSBridge) {
    await answerWithin(BRIDGE_WITHIN_MS, new Promise((wake) => document.addEventListener('WeixinJSBridgeReady', wake)));
  }
  if (webView.__wxjs_environment === 'miniprogram' || /miniProgram/i.test(navigator.userAgent)) return 'miniProgram';
  if (!webView.WeixinJSBridge) return 'outside';
  if (/WindowsWechat|MacWechat|wxwork/i.test(navigator.userAgent)) return 'oldWeChat';
  const question = { jsApiList: [TRANSFER] };
  if (!wxConfigUrl()) return obstacleIn(await answerWithin(BRIDGE_WITHIN_MS, callBridge('checkJsApi', question)));
  if (!isWeChat) return 'outside';
  const sdk = await configuredSdk();
  if (!sdk) return 'unsigned';
  // The share cards are still unset if an earlier attempt failed.
  startWeChat();
  const obstacle = obstacleIn(await callSdk(sdk, 'checkJsApi', question));
  // The signature may have expired while the page was open.
  if (obstacle) sdkAttempt = undefined;
  return obstacle;
}

/**
 * Has WeChat ask the user to confirm a bill. Old versions of WeChat may never answer.
 * @param {Confirmation} confirmation
 * @returns {Promise<Dialogue>}
 */
export async function requestTransfer(confirmation) {
  const answer = await callBridge(TRANSFER, confirmation);
  const outcome = String(answer.err_msg).split(':')[1];
  if (outcome === 'ok') return 'shown';
  if (outcome === 'cancel') return 'cancelled';
  sdkAttempt = undefined;
  return 'failed';
}
