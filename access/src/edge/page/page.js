// The page on which people shake. It calls the edge that it came from: docs/apps/api.md.
//
// `kept` outlives a reload: the session, the history of the last packet, a ticket until it is opened, and the list
// of the files that were downloaded.
//
// It runs from Safari 13 and Chrome 70 on, which deploy/setup/lint/browsers.js checks. Only `exchange` may conclude that
// the node did not answer. Every other exception is left to notices.js, which tells the user that the page is at fault.

const ENGLISH = {
  title: 'Red packets',
  shake: 'Shake!',
  how: 'Tap the packet, then shake your phone.',
  tap: 'Tap the packet.',
  mine: 'My packets',
  none: 'What you open is listed here.',
  unlisted: 'Your packets cannot be shown just now. Nothing is lost.',
  more: 'Show older ones',
  open: 'Open',
  done: 'Go on',
  won: 'You have won a red packet!',
  from: (sponsor) => ['A red packet from ', sponsor],
  page: (sponsor) => [sponsor, ' wishes you luck. Shake again!'],
  greeting: 'A greeting',
  nothing: 'Nothing this time. Shake again!',
  timer: (time) => `Next packets in ${time}`,
  now: 'The packets are falling. Shake!',
  between_slots: 'No packets are falling right now. You can shake when the time is up.',
  not_announced: 'The event has not been announced yet. Come back later.',
  paused: 'The event pauses. Shake again in a minute.',
  over: 'The event is over. The packets that you opened are listed below.',
  starting: 'The service is starting. Shake again in a moment.',
  again: (seconds) => `No answer yet. Nothing is lost: asking again in ${seconds} s.`,
  pending: 'Being checked',
  credited: 'Credited to you',
  unpaid: 'Credited, not paid yet',
  sending: 'Being paid',
  paid: 'Paid',
  lapsed: 'Lapsed',
  partly: (paid, rest) => `${paid} paid. The rest: ${rest.toLowerCase()}`,
  rejected: 'Not paid: ask the organiser',
  later: 'It is credited to you once the organiser has checked the books.',
  unauthorized: 'Open this page from your app, which brings your session along.',
  limit_reached: 'You have opened as many packets as you may. This one goes back to its sponsor.',
  already_opened: 'Somebody else has opened this packet. Shake for another one.',
  expired: 'It is too late for this packet. Shake for another one.',
  closed: 'The event is over, and this packet can no longer be opened.',
  invalid: 'This packet is not valid. Shake for another one.',
  owed: 'Not paid yet',
  unreleased: 'A packet can be paid once the organiser has checked it.',
  deadline: (time) => `What is not paid by ${time} may go back to the sponsors.`,
  withdraw: 'Withdraw',
  confirm: 'Confirm in WeChat',
  retry: 'Try again',
  miniProgram: 'This payment cannot be confirmed inside a mini program. Open this page from a WeChat chat, and withdraw there.',
  outside: 'Only WeChat can confirm this payment. Open this page inside WeChat, and withdraw there.',
  preparing: 'Preparing your payment…',
  slow: 'This takes longer than usual. You can confirm here once the payment is ready.',
  cancelled: 'You have not confirmed the payment. You can still do so.',
  failed: 'WeChat could not ask you to confirm. Update WeChat, or try again.',
  waits: {
    on_its_way: 'Your money is on its way.',
    needs_withdrawal: 'Withdraw your money to receive it.',
    needs_confirmation: 'This payment waits for your confirmation.',
    by_file: 'The organiser pays this by bank transfer, which can take some days.',
    below_minimum: (least) => `The smallest payment is ${least}. Packets of one event add up.`,
    daily_limit: 'The limit for payments today has been reached. Come back tomorrow for the rest.',
    refused: 'The last payment did not go through. Check your account, then try again later.',
    blocked: 'Your account cannot receive this payment. Check your account, then try again.',
    held: 'This payment has to be checked. Ask the organiser.',
    paused: 'Payments are paused. Come back later.',
    deadline_passed: 'The deadline has passed. Ask the organiser about the rest.',
  },
};

const CHINESE = {
  title: '摇红包',
  shake: '摇一摇',
  how: '点一下红包，然后摇动手机。',
  tap: '点一下红包。',
  mine: '我的红包',
  none: '拆开的红包会列在这里。',
  unlisted: '暂时无法显示你的红包，红包不会丢失。',
  more: '更早的红包',
  open: '開',
  done: '继续',
  won: '恭喜，你摇到了红包！',
  from: (sponsor) => [sponsor, ' 送你一个红包'],
  page: (sponsor) => [sponsor, ' 祝你好运，再摇一次！'],
  greeting: '祝福',
  nothing: '这次没有摇到，再摇一次！',
  timer: (time) => `距下一轮 ${time}`,
  now: '红包来了，快摇！',
  between_slots: '现在没有红包，倒计时结束后再摇。',
  not_announced: '活动尚未开始，请稍后再来。',
  paused: '活动暂停，请一分钟后再摇。',
  over: '活动已结束，拆开的红包见下方。',
  starting: '服务正在启动，请稍后再摇。',
  again: (seconds) => `暂无回应，不会丢失：${seconds} 秒后自动重试。`,
  pending: '核对中',
  credited: '已记账',
  unpaid: '已记账，待发放',
  sending: '发放中',
  paid: '已到账',
  lapsed: '已失效',
  partly: (paid, rest) => `已到账 ${paid}，其余${rest}`,
  rejected: '未能记账，请联系主办方',
  later: '主办方核对账目后，红包会记到你名下。',
  unauthorized: '请从你的应用打开本页，以便登录。',
  limit_reached: '你拆开的红包已达上限，这个将退还赞助商。',
  already_opened: '这个红包已被别人拆开，再摇一个吧。',
  expired: '这个红包已过期，再摇一个吧。',
  closed: '活动已结束，这个红包不能再拆了。',
  invalid: '这个红包无效，再摇一个吧。',
  owed: '待发放',
  unreleased: '红包经主办方核对后才能发放。',
  deadline: (time) => `${time} 前未到账的金额可能退还赞助商。`,
  withdraw: '提现',
  confirm: '确认收款',
  retry: '重试',
  miniProgram: '小程序内的网页无法确认收款。请从微信聊天中打开本页再提现。',
  outside: '只能在微信中确认收款。请在微信中打开本页再提现。',
  preparing: '正在发起提现…',
  slow: '处理时间较长，准备好后可在这里确认收款。',
  cancelled: '你还没有确认收款，可以再次确认。',
  failed: '微信未能打开收款页面，请升级微信或重试。',
  waits: {
    on_its_way: '正在发放，请稍候。',
    needs_withdrawal: '提现后即可收款。',
    needs_confirmation: '这笔款项等待你确认收款。',
    by_file: '主办方将通过银行转账发放，可能需要几天。',
    below_minimum: (least) => `满 ${least} 才能发放，同一活动的红包可以累计。`,
    daily_limit: '今日发放已达上限，其余金额请明天再来查看或领取。',
    refused: '上次发放未成功，请检查收款账户，稍后重试。',
    blocked: '你的账户暂时无法收款，请检查账户后重试。',
    held: '这笔款项需要核查，请联系主办方。',
    paused: '发放已暂停，请稍后再来。',
    deadline_passed: '已过截止时间，剩余金额请联系主办方。',
  },
};

const language = [...navigator.languages, navigator.language].find((tag) => /^(zh|en)(-\w+)*$/.test(tag)) || 'en';
const text = language.startsWith('zh') ? CHINESE : ENGLISH;
// Browsers tell only secure pages how they are moved.
const how = isSecureContext ? text.how : text.tap;
const yuan = new Intl.NumberFormat(language, { minimumFractionDigits: 2 });
const money = (fen) => `¥${yuan.format(fen / 100)}`;
const hour = new Intl.DateTimeFormat(language, { hour: 'numeric', minute: '2-digit', second: '2-digit' });
const day = new Intl.DateTimeFormat(language, { year: 'numeric', month: 'long', day: 'numeric', hour: 'numeric', minute: '2-digit' });

const element = (id) => document.getElementById(id);
const [status, timer, button, won, credit] = ['status', 'timer', 'shake', 'won', 'credit'].map(element);
const sleep = (ms) => new Promise((wake) => setTimeout(wake, ms));

/** Replaces the content of an element. Strings become text, never markup. */
function fill(place, ...parts) {
  place.textContent = '';
  place.append(...parts);
}

/** Makes an element with this content. */
function make(tag, ...parts) {
  const made = document.createElement(tag);
  made.append(...parts);
  return made;
}

/** Returns a sponsor's name for a sentence, whichever direction its script has. */
function named(sponsor) {
  return Object.assign(document.createElement('bdi'), { textContent: sponsor });
}

const isBusy = (control) => control.getAttribute('aria-busy') === 'true';

/** Marks a control as busy until `work` has ended, also by an exception. */
function whileBusy(control, work) {
  control.setAttribute('aria-busy', 'true');
  return work().finally(() => control.setAttribute('aria-busy', 'false'));
}

// To Safari before 15.4 a dialog is an unknown element, which page.css shows by its attribute.
const hasDialogs = 'showModal' in won;
const isDialogOpen = () => won.hasAttribute('open');

function openDialog() {
  if (isDialogOpen()) return;
  if (hasDialogs) return won.showModal();
  won.setAttribute('open', '');
  element('main').setAttribute('aria-hidden', 'true');
  element('open').focus();
}

function closeDialog() {
  if (hasDialogs) return won.close();
  won.removeAttribute('open');
  element('main').removeAttribute('aria-hidden');
  won.dispatchEvent(new Event('close'));
}

const STORE = 'hongbao';
const kept = stored() || {};

function stored() {
  try {
    return JSON.parse(localStorage.getItem(STORE));
  } catch {
    return null; // Storage is switched off: a reload costs nothing but the session.
  }
}

function keep(changes) {
  Object.assign(kept, changes);
  try {
    localStorage.setItem(STORE, JSON.stringify(kept));
  } catch {}
}

/** By how much the server's clock is ahead of this device's. */
let ahead = 0;

/** Least time between two shakes: a moving phone would send dozens a second. A busy node asks for more. */
const INTERVAL = 500;
let interval = INTERVAL;
let shakenAt = -Infinity;

/** Keeps the countersigned session, which comes once: with whichever answer is the first. */
function keepToken(response) {
  const token = response.headers.get('session-token');
  if (token) keep({ token });
}

/** Lowest priority that the node admits, as it last said, and the time until which that is believed. */
let level = 0;
let levelUntil = 0;

const GROUPS = 128;
const HOUR_MS = 3600000;

/** Returns the priority of a call, as `access/client/src/priority.rs` does; its class's highest if the group is unknown. */
export function priority(path, token, now) {
  const lowest = { 'v1/shake': GROUPS, 'v1/open': 2 * GROUPS }[path] || 0;
  const user = numberOf(token);
  // Safari 13 has no BigInt.
  if (!user || typeof BigInt === 'undefined') return lowest + GROUPS - 1;
  const fold = (z, bits) => z ^ (z >> BigInt(bits));
  const mix = (z) => {
    z = BigInt.asUintN(64, fold(z, 30) * BigInt('0xbf58476d1ce4e5b9'));
    z = BigInt.asUintN(64, fold(z, 27) * BigInt('0x94d049bb133111eb'));
    return fold(z, 31);
  };
  return lowest + Number(mix(BigInt(user) ^ mix(BigInt(Math.floor(now / HOUR_MS)))) % BigInt(GROUPS));
}

const NO_ANSWER = { error: { retryable: true, retry_after_ms: 1000 } };
const TIMEOUT_MS = 10000;

/** Returns the response to a request and its JSON; null if it did not arrive in time, or came back garbled. */
async function exchange(path, body) {
  const headers = new Headers({ authorization: `Bearer ${kept.token}` });
  const controller = new AbortController();
  const request = { method: body ? 'POST' : 'GET', headers, body: body && JSON.stringify(body), signal: controller.signal };
  const timeout = setTimeout(() => controller.abort(), TIMEOUT_MS);
  const response = await fetch(path, request).catch(() => null);
  const answer = response && (await response.json().catch(() => null));
  clearTimeout(timeout);
  return answer && { response, answer };
}

/** Sends one request, unless the node would refuse it. What was not answered may be repeated. */
async function send(path, body) {
  if (performance.now() < levelUntil && priority(path, kept.token, Date.now() + ahead) < level) return NO_ANSWER;
  const exchanged = await exchange(path, body);
  if (!exchanged) return NO_ANSWER;
  const { response, answer } = exchanged;
  ahead = Date.parse(response.headers.get('date')) - Date.now() || 0;
  interval = Math.max(INTERVAL, response.headers.get('hongbao-interval-ms'));
  [level, levelUntil] = [Number(response.headers.get('hongbao-level')), performance.now() + 1000];
  keepToken(response);
  // A proxy's own errors may be JSON, too.
  return response.ok || (answer.error && answer.error.code) ? answer : NO_ANSWER;
}

/** Sends the same request until there is a certain answer, each time after a longer pause. */
async function ask(path, body, place) {
  for (let pause = 500; ; pause = Math.min(pause * 2, 10000)) {
    const answer = await send(path, body);
    if (!answer.error || !answer.error.retryable) return answer;
    const wait = Math.max(pause, answer.error.retry_after_ms) * (1 + Math.random());
    place.textContent = text.again(Math.ceil(wait / 1000));
    await sleep(wait);
  }
}

/** Sentence for an error that stays. */
function refused({ code }) {
  return text[code === 'token_expired' ? 'unauthorized' : code] || text.invalid;
}

const TYPES = {
  avif: 'image/avif', gif: 'image/gif', jpeg: 'image/jpeg', jpg: 'image/jpeg', png: 'image/png', svg: 'image/svg+xml',
  webp: 'image/webp', mp4: 'video/mp4', webm: 'video/webm', mp3: 'audio/mpeg', html: 'text/html', css: 'text/css',
  js: 'text/javascript', mjs: 'text/javascript', json: 'application/json', wasm: 'application/wasm',
};

/** Version of the resources of which this browser can show every page, and the files that it has. */
let resources = 0;
let media = [];

const filesOf = (page, files) => files.filter(({ name }) => name.startsWith(`${page}.`) || name.startsWith(`${page}/`));

/** Picks the files of a manifest that this page can show. The version is 0 if that leaves a page without any. */
function pick({ version, files: all }) {
  const pageOf = ({ name }) => name.replace(/\/.*|\.[^./]*$/, '');
  const typed = all.map((file) => ({ ...file, type: String(TYPES[file.name.split('.').pop().toLowerCase()]) }));
  const plays = (type) => type.startsWith('video') && document.createElement('video').canPlayType(type);
  // The pictures in the folder of an H5 are only parts of it. One beside the folder is shown in its place.
  const h5 = all.filter(({ name }) => /\/.*\.html?$/i.test(name)).map((file) => `${pageOf(file)}/`);
  const files = typed
    .filter(({ name }) => !h5.some((folder) => name.startsWith(folder)))
    .filter(({ type }) => type.startsWith('image') || plays(type));
  for (const page of all.filter((file) => file.name === `${pageOf(file)}/index.html`).map(pageOf)) {
    if (!filesOf(page, files).length) files.push(...typed.filter(({ name }) => name.startsWith(`${page}/`)));
  }
  return { version: all.every((file) => filesOf(pageOf(file), files).length) ? version : 0, files };
}

/** Loads picked files, from the browser's storage if they are there, and forgets all others. Throws a refusal. */
async function load(picked, options) {
  // An insecure origin has only the HTTP cache, which the browser empties sooner.
  const cache = self.caches && (await caches.open('resources').catch(() => {}));
  const loaded = [];
  for (const { name, digest, type, size_bytes: size } of picked.files) {
    const path = `v1/resources/${digest}`;
    const whole = async (answer) => {
      if (!answer) return undefined;
      if (!answer.ok) throw answer;
      const content = await answer.blob();
      return content.size === size ? new Blob([content], { type }) : undefined;
    };
    const cached = cache && (await whole(await cache.match(path)));
    // The HTTP cache would keep a damaged file for good.
    const fetched = async (cache) => whole(await fetch(path, { cache, ...options }));
    const blob = cached || (await fetched('default')) || (await fetched('reload'));
    if (!blob) throw new Error(`${name} is damaged`);
    if (cache && !cached) await cache.put(path, new Response(blob)).catch(() => {});
    // An SVG may hold scripts, and the address of a blob would give them the origin that has the session.
    const url = type === TYPES.svg ? `data:${type},${encodeURIComponent(await new Response(blob).text())}` : undefined;
    loaded.push({ name, blob, url, isVideo: type.startsWith('video') });
  }
  [resources, media] = [picked.version, loaded];
  keep({ picked });
  if (isDialogOpen()) illustrate('card', kept);
  for (const { url } of cache ? await cache.keys() : []) {
    if (!picked.files.some(({ digest }) => url.endsWith(digest))) cache.delete(url);
  }
}

/** Downloads the version that is meant for this user when it is the user's turn. Throws a refusal. */
async function download() {
  const answer = await fetch('v1/resources/manifest', { headers: { authorization: `Bearer ${kept.token}` } });
  keepToken(answer);
  if (answer.status === 404) return load({ version: 0, files: [] });
  if (!answer.ok) throw answer;
  const manifest = await answer.json();
  const picked = pick(manifest);
  if (media.length && JSON.stringify(picked) === JSON.stringify(kept.picked)) return;
  await sleep(answer.headers.get('hongbao-begin-in-ms'));
  const isCellular = navigator.connection && navigator.connection.type === 'cellular';
  if (!manifest.wifi_only || !isCellular) await load(picked);
}

/** Restores the files of the last visit without the network, then downloads until that succeeds. */
async function preDownload() {
  if (kept.picked) await load(kept.picked, { cache: 'only-if-cached', mode: 'same-origin' }).catch(() => {});
  for (let pause = 1000; ; pause = Math.min(pause * 2, 60000)) {
    try {
      return await download();
    } catch (refusal) {
      if (refusal.status === 401) return;
      const seconds = refusal.headers && refusal.headers.get('retry-after');
      await sleep(Math.max(pause, seconds * 1000 || 0) * (1 + Math.random()));
    }
  }
}

/** Makes the sandbox of an H5. It is hidden until it asks for its files: with the node away it may not load. */
function frame(page, title) {
  const properties = { sandbox: 'allow-scripts', src: 'frame.html', title, name: page, hidden: true };
  return Object.assign(document.createElement('iframe'), properties);
}

/** Gives a sandbox the files of its page, also after it has reloaded itself. */
function fillFrame({ source, data }) {
  const asking = [...document.querySelectorAll('iframe')].find(({ contentWindow }) => contentWindow === source);
  if (!asking || data !== 'ready') return;
  asking.hidden = false;
  const files = filesOf(asking.name, media).map(({ name, blob }) => [name.slice(asking.name.length + 1), { blob }]);
  source.postMessage(new Map(files), '*');
}

/** Shows a page's H5, or the file that fits the kind, or else its first one, if it has any. */
function illustrate(id, { page, kind, sponsor }) {
  const files = page ? filesOf(page, media) : [];
  const file = files.find(({ isVideo }) => isVideo === (kind === 'video')) || files[0];
  const isH5 = files.some(({ name }) => name === `${page}/index.html`);
  // A script that hangs or takes the focus must not stand between a user and a packet.
  element(id).hidden = !file || (isH5 && !!kept.ticket);
  if (element(id).hidden) return fill(element(id));
  const label = sponsor || text.greeting;
  if (isH5) return fill(element(id), frame(page, label));
  file.url = file.url || URL.createObjectURL(file.blob);
  const autoplay = !matchMedia('(prefers-reduced-motion: reduce)').matches;
  const [tag, properties] = file.isVideo
    ? ['video', { controls: true, muted: true, playsInline: true, autoplay }]
    : ['img', { alt: label, className: kind || '' }];
  const shown = Object.assign(document.createElement(tag), properties, { src: file.url });
  if (file.isVideo) shown.setAttribute('aria-label', label);
  fill(element(id), shown);
}

function vibrate(pattern) {
  if (navigator.vibrate) navigator.vibrate(pattern);
}

/** Sends a shake when the interval allows it, and again for as long as it is throttled. */
async function sendShake() {
  await sleep(shakenAt + interval - performance.now());
  let answer;
  while ((answer = await ask('v1/shake', { history: kept.history, resources }, status)).outcome === 'throttled') {
    await sleep(answer.retry_after_ms);
  }
  shakenAt = performance.now();
  return answer;
}

async function shake() {
  if (!kept.token || isDialogOpen() || isBusy(button)) return;
  // Its window can be closed without an answer; another packet would take its place.
  if (kept.ticket) return show();
  // Operators may let the slot start earlier.
  if (nextAt && performance.now() < shakenAt + 10000) return;
  const answer = await whileBusy(button, sendShake);
  const { outcome, ticket, history, page, kind, sponsor, error } = answer;
  // First of all, so that no fault below can lose it.
  if (outcome === 'packet') keep({ ticket, history, page, kind, sponsor });
  illustrate('advert', outcome === 'page' ? answer : {});
  if (outcome === 'packet') {
    vibrate(200);
    show();
  } else if (outcome === 'closed') {
    status.textContent = text[answer.reason || 'starting'];
  } else if (sponsor) {
    fill(status, ...text.page(named(sponsor)));
  } else {
    status.textContent = error ? refused(error) : text.nothing;
  }
  const next = Date.parse(answer.next_slot_at) || null;
  if (next !== nextAt) countDown(next);
}

/** Start of the next slot while none runs. */
let nextAt = null;

async function countDown(at) {
  nextAt = at;
  while (nextAt && nextAt === at) {
    const left = Math.ceil((at - Date.now() - ahead) / 1000);
    if (left > 0) {
      timer.textContent = text.timer(`${Math.floor(left / 60)}:${String(left % 60).padStart(2, '0')}`);
      await sleep(250);
    } else {
      nextAt = null;
      status.textContent = text.now;
      vibrate([100, 50, 100]);
    }
  }
  if (!nextAt) timer.textContent = '';
}

/** The packet on the screen, once it is opened. */
let opened = null;
/** True once any packet was on the screen: a list may be older than its open. */
let hasShown = false;

/** Shows the packet that was won and is not opened. */
function show() {
  [opened, hasShown] = [null, true];
  status.textContent = text.won;
  fill(element('from'), ...(kept.sponsor ? text.from(named(kept.sponsor)) : [text.won]));
  illustrate('advert', {});
  illustrate('card', kept);
  for (const id of ['amount', 'credit']) element(id).textContent = '';
  element('open').hidden = false;
  element('done').hidden = true;
  openDialog();
}

async function open() {
  if (isBusy(element('open'))) return;
  const sendOpen = () => ask('v1/open', { ticket: kept.ticket }, credit);
  const { error, packet_id: packet, amount_fen: fen } = await whileBusy(element('open'), sendOpen);
  element('open').hidden = true;
  element('done').hidden = false;
  element('done').focus();
  const isLoggedOut = error && ['unauthorized', 'token_expired'].includes(error.code);
  if (!isLoggedOut) keep({ ticket: undefined });
  if (isDialogOpen() && element('card').hidden) illustrate('card', kept);
  if (error) {
    credit.textContent = refused(error);
    return;
  }
  element('amount').textContent = money(fen);
  credit.textContent = text.pending;
  opened = packet;
  follow(packet).then(hurry);
}

/** Lists the packets until this one is credited, less and less often. */
async function follow(packet) {
  for (let pause = 300; pause < 20000; pause *= 2) {
    await sleep(pause);
    const { state = 'pending' } = ((await list()) || []).find((listed) => listed.packet_id === packet) || {};
    if (opened !== packet || state !== 'pending') return;
  }
  credit.textContent = text.later;
}

/** The last packet that is listed. */
let last;
/** True if a packet on the list's first page waits for the organiser to release it for payment. */
let awaitsRelease = false;

/** Says how far the money of a listed packet has come. A cluster that pays nobody tells only `state`. */
function progressOf({ state, progress, paid_fen: paid }) {
  const words = progress === 'credited' ? text.unpaid : text[progress] || text[state];
  return paid && progress !== 'paid' ? text.partly(money(paid), words) : words;
}

/** Lists the user's packets: the newest, or those before the last one that is shown. */
async function list(after) {
  const { packets, more, won: waiting, error } = await send(after ? `v1/packets?after=${after}` : 'v1/packets');
  element('none').textContent = error && error.retryable ? text.unlisted : text.none;
  // Its answer was lost on an earlier visit, or it was won on another device. A shake would bring it, too.
  if (waiting && !hasShown && !isBusy(button)) {
    keep({ page: undefined, kind: undefined, sponsor: undefined, ...waiting });
    show();
  }
  // Another answer may have changed the list meanwhile.
  if (!packets || (after && after !== last)) return packets;
  last = packets.map((packet) => packet.packet_id).pop();
  const lines = packets.map((packet) => {
    const time = hour.format(new Date(packet.opened_at));
    const upper = [named(packet.sponsor), money(packet.amount_fen)].map((cell) => make('span', cell));
    return make('li', ...upper, make('small', time), make('small', progressOf(packet)));
  });
  const onScreen = packets.find((packet) => packet.packet_id === opened && packet.state !== 'pending');
  if (onScreen) credit.textContent = progressOf(onScreen);
  if (!after) awaitsRelease = packets.some((packet) => packet.state !== 'rejected' && packet.paid_fen === undefined);
  showMoney();
  if (after) element('packets').append(...lines);
  else fill(element('packets'), ...lines);
  element('none').hidden = element('packets').hasChildNodes();
  element('more').hidden = !more;
  element('more').onclick = () => list(last);
  return packets;
}

/** Lists the packets, and asks less and less often while a busy node makes no lists. */
async function listAtFirst() {
  for (let pause = 2000; ; pause = Math.min(pause * 2, 60000)) {
    await list();
    if (element('none').textContent !== text.unlisted) return;
    await sleep(pause * (1 + Math.random()));
  }
}

/** Lists anew as many packets as are shown. Returns false if their progress is still to be asked for. */
async function listAgain() {
  const count = element('packets').children.length;
  let packets = await list();
  while (packets && element('packets').children.length < count && !element('more').hidden) {
    const before = last;
    packets = await list(last);
    if (last === before) break;
  }
  return !!packets && packets.every(({ progress }) => progress);
}

/** The user's money, as the node last told it; null before that. */
let payout = null;
/** The numbers of the last request for it and of the one whose answer is shown: answers can overtake each other. */
let moneyAsked = 0;
let moneyShown = 0;
/** The builds whose purses were shown. Those stay, so that the user sees their money arrive. */
const shownBuilds = new Set();

const sumsOf = ({ purses }) => purses.map((purse) => [purse.owed_fen, purse.sending_fen, purse.paid_fen]).join();
const confirmation = () => payout.purses.map((purse) => purse.confirmation).find(Boolean);

/** Makes the sums of one purse, with what its money waits for. */
function purseOf(purse) {
  const sums = [['owed', purse.owed_fen], ['sending', purse.sending_fen], ['paid', purse.paid_fen]];
  if (purse.lapsed_fen) sums.push(['lapsed', purse.lapsed_fen]);
  const figures = sums.map(([name, fen]) => make('div', make('dt', text[name]), make('dd', money(fen))));
  const shown = make('div', make('h3', named(purse.event)), make('dl', ...figures));
  const waits = text.waits[purse.status];
  if (waits) shown.append(make('p', typeof waits === 'function' ? waits(money(payout.minimum_fen)) : waits));
  const hasTime = !['settled', 'deadline_passed'].includes(purse.status);
  if (hasTime) shown.append(make('small', text.deadline(day.format(new Date(purse.deadline_at)))));
  return shown;
}

/** Shows the newest purse and all that are not settled, and the button if the user can do something. */
function showMoney() {
  if (!payout || !payout.enabled) return;
  const isShown = ({ build, status: code }, at) => at === 0 || code !== 'settled' || shownBuilds.has(build);
  const purses = payout.purses.filter(isShown);
  for (const { build } of purses) shownBuilds.add(build);
  fill(element('purses'), ...purses.map(purseOf));
  const ownWords = payout.needs_withdrawal ? text.withdraw : text.retry;
  element('withdraw').textContent = confirmation() ? text.confirm : ownWords;
  const hasAction = confirmation() || purses.some((purse) => purse.can_withdraw);
  element('withdraw').hidden = !hasAction && !isBusy(element('withdraw'));
  element('unreleased').hidden = !awaitsRelease;
  element('money').hidden = !purses.length && !awaitsRelease;
}

/** Sends a request about the user's money and shows its answer. Returns its error, if any. */
async function askForMoney(request) {
  const number = ++moneyAsked;
  const answer = await request();
  if (answer.error || number < moneyShown) return answer.error;
  if (payout && sumsOf(payout) !== sumsOf(answer)) {
    moneyPause = MONEY_PAUSE_FIRST_MS;
    if (!isBusy(element('withdraw'))) element('withdrawal').textContent = '';
  }
  [payout, moneyShown] = [answer, number];
  showMoney();
  return undefined;
}

const MONEY_PAUSE_FIRST_MS = 1000;
const MONEY_PAUSE_MAX_MS = 60000;
let moneyPause = MONEY_PAUSE_FIRST_MS;
/** True if the money has to be asked for although the last answer expected no change. */
let isMoneyStale = true;
let endMoneyPause = () => {};

/** Asks for the money now, and soon again. */
function hurry() {
  [isMoneyStale, moneyPause] = [true, MONEY_PAUSE_FIRST_MS];
  endMoneyPause();
}

/** Keeps the money current while some is on its way and the page is visible, less and less often. */
async function watchMoney() {
  let listedSums = '';
  while (!payout || payout.enabled) {
    const isMoving = isMoneyStale || awaitsRelease || payout.refresh_after_ms || listedSums !== sumsOf(payout);
    const ended = new Promise((wake) => (endMoneyPause = wake));
    if (isMoving && !document.hidden) {
      isMoneyStale = false;
      const error = await askForMoney(() => send('v1/payout'));
      if (error && !error.retryable) return;
      if (error) isMoneyStale = true;
      const sums = error ? listedSums : sumsOf(payout);
      if (sums !== listedSums && (await listAgain())) listedSums = sums;
    }
    const pause = Math.max(moneyPause, (payout && payout.refresh_after_ms) || 0);
    moneyPause = Math.min(moneyPause * 2, MONEY_PAUSE_MAX_MS);
    await Promise.race([sleep(pause * (1 + Math.random() / 2)), ended]);
  }
}

const BRIDGE_WITHIN_MS = 3000;
const ORDER_WITHIN_MS = 30000;

/** Returns true inside WeChat, which adds its bridge some time after the page has loaded. */
async function hasBridge() {
  if (!self.WeixinJSBridge && /MicroMessenger/i.test(navigator.userAgent)) {
    const ready = new Promise((wake) => document.addEventListener('WeixinJSBridgeReady', wake));
    await Promise.race([ready, sleep(BRIDGE_WITHIN_MS)]);
  }
  return !!self.WeixinJSBridge;
}

/** Asks for the payment, and waits a while for an order to confirm. Returns a sentence if that is not how it ends. */
async function order() {
  const error = await askForMoney(() => ask('v1/payout', {}, element('withdrawal')));
  if (error) return ['unauthorized', 'token_expired'].includes(error.code) ? text.unauthorized : text.waits.held;
  const isPreparing = () => !confirmation() && payout.purses.some((purse) => purse.status === 'on_its_way');
  const until = performance.now() + ORDER_WITHIN_MS;
  while (payout.needs_withdrawal && isPreparing()) {
    if (until < performance.now()) return text.slow;
    await sleep(payout.refresh_after_ms);
    await askForMoney(() => send('v1/payout'));
  }
  return '';
}

/** Has WeChat ask the user. Its `ok` says only that the dialogue was shown: the node tells if money has arrived. */
function confirmInWeChat({ mchId, appId, package: info }) {
  self.WeixinJSBridge.invoke('requestMerchantTransfer', { mchId, appId, package: info }, async (result) => {
    const outcome = String(result && result.err_msg).split(':')[1];
    const isShown = outcome === 'ok';
    element('withdrawal').textContent = isShown ? '' : text[outcome === 'cancel' ? 'cancelled' : 'failed'];
    // It makes the payer ask WeChat at once.
    if (isShown) await askForMoney(() => send('v1/payout', {}));
    hurry();
  });
}

async function withdraw() {
  const [control, note] = [element('withdraw'), element('withdrawal')];
  if (isBusy(control)) return;
  await whileBusy(control, async () => {
    // An order that nobody can confirm would hold the money until it expires.
    if (payout.needs_withdrawal && !(await hasBridge())) return fill(note, text.outside);
    const isWebView = self.__wxjs_environment === 'miniprogram' || /miniProgram/i.test(navigator.userAgent);
    if (payout.needs_withdrawal && isWebView) return fill(note, text.miniProgram);
    fill(note, text.preparing);
    fill(note, confirmation() ? '' : await order());
    // The button does not wait for WeChat, whose old versions may never answer.
    if (confirmation()) confirmInWeChat(confirmation());
    return hurry();
  });
  showMoney();
}

/** The last motion, and when it was a jolt. */
let motion = null;
let joltAt = -Infinity;

/** Takes two jolts within half a second for a shake. */
function feel({ accelerationIncludingGravity: now, timeStamp }) {
  if (!now || now.x === null) return;
  const force = motion ? Math.hypot(now.x - motion.x, now.y - motion.y, now.z - motion.z) : 0;
  motion = { x: now.x, y: now.y, z: now.z };
  if (force < 12) return;
  if (timeStamp - joltAt < 500) shake();
  joltAt = timeStamp;
}

/** Shakes, and asks for the phone's motion where that takes a tap (iOS); without it tapping goes on to work. */
function tap() {
  if (self.DeviceMotionEvent && DeviceMotionEvent.requestPermission) {
    DeviceMotionEvent.requestPermission().then(() => addEventListener('devicemotion', feel), () => {});
  }
  shake();
}

const decode = (part) => atob(part.replace(/-/g, '+').replace(/_/g, '/'));

/** Returns the user's number in hexadecimal, if the token begins with it: ours and all countersigned ones do. */
function numberOf(token) {
  const head = /^[\w-]{12}/.test(token) ? decode(token.slice(0, 12)) : '';
  if (!head.startsWith('\x02')) return undefined;
  const digits = [...head.slice(1)].map((byte) => byte.charCodeAt(0).toString(16).padStart(2, '0'));
  return `0x${digits.join('')}`;
}

/** Returns a text that is the same for the sessions of one user, or the token if it names none. */
function userOf(token) {
  if (!token.includes('.')) return numberOf(token) || token;
  try {
    return JSON.parse(decode(token.split('.')[1])).sub || token;
  } catch {
    return token;
  }
}

function start() {
  document.documentElement.lang = language;
  document.title = text.title;
  for (const place of document.querySelectorAll('[data-text]')) place.textContent = text[place.dataset.text];
  // The session does not stay in the address, where others could read or copy it.
  const token = (new URLSearchParams(location.hash.slice(1)).get('token') || '').trim();
  if (token) history.replaceState(null, '', location.pathname);
  if (token && /[^!-~]/.test(token)) {
    // No header can carry it, and the last user's session must not stand in for it.
    keep({ token: undefined, history: undefined, ticket: undefined });
  } else if (token) {
    // A user's packet outlives the session.
    const isSameUser = userOf(kept.token || '') === userOf(token);
    const isKept = kept.token && kept.token.endsWith(token);
    if (!isKept) keep(isSameUser ? { token } : { token, history: undefined, ticket: undefined });
  }
  addEventListener('hashchange', () => location.reload());
  addEventListener('message', fillFrame);
  button.onclick = tap;
  addEventListener('keydown', ({ key, target }) => key === ' ' && target === document.body && shake());
  addEventListener('devicemotion', feel);
  element('open').onclick = open;
  element('done').onclick = closeDialog;
  element('withdraw').onclick = withdraw;
  document.addEventListener('visibilitychange', () => document.hidden || hurry());
  won.addEventListener('cancel', (event) => element('done').hidden && event.preventDefault());
  won.addEventListener('close', () => {
    status.textContent = nextAt ? text.between_slots : how;
    if (!isDialogOpen()) illustrate('card', {});
  });
  status.textContent = kept.token ? how : text.unauthorized;
  button.disabled = !kept.token;
  if (kept.token) {
    listAtFirst();
    watchMoney();
    preDownload();
  }
  // The page works without it.
  if (navigator.serviceWorker) navigator.serviceWorker.register('worker.js').catch(() => {});
  if (kept.ticket) show();
}

// notices.js hides the page from a browser that is too old.
if (!element('main').hidden) start();
