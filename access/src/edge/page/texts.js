// The page's words in English and Chinese, and its formats for money and time.

/** @import { PublicEvent } from '../../../js/hongbao.js' */

const ENGLISH = {
  title: 'Red packets',
  shake: 'Shake!',
  idle: 'Good luck',
  how: 'Tap the packet, then shake your phone.',
  tap: 'Tap the packet.',
  mine: 'My packets',
  none: 'What you open is listed here.',
  unlisted: 'Your packets cannot be shown just now. Nothing is lost.',
  more: 'Show older ones',
  open: 'Open',
  sealed: 'Tap to see what is inside',
  done: 'Go on',
  won: 'You have won a red packet!',
  from: (/** @type {Node} */ sponsor) => ['A red packet from ', sponsor],
  page: (/** @type {Node} */ sponsor) => [sponsor, ' wishes you luck. Shake again!'],
  wishes: (/** @type {Node} */ sponsor) => [sponsor, ' wishes you luck. '],
  greeting: 'A greeting',
  missed: 'Not this one',
  pool: 'Prize pool',
  top: 'Top prize',
  count: 'Packets',
  roundOver: 'The round is over',
  caught: (/** @type {number} */ count) => (count === 1 ? 'You caught 1 packet' : `You caught ${count} packets`),
  caughtNone: 'No packet this time. Thank you for playing, and may luck find you soon!',
  caughtNoneAtEnd: 'No packet this time. Thank you for playing!',
  caughtUnknown: 'The packets that you opened are listed below.',
  sound: 'Sound',
  soundOn: 'Sound is on',
  soundOff: 'Sound is off',
  share: 'Share',
  shareByMenu: 'Tap ··· at the top right to share with friends',
  copy: 'Copy the link',
  copied: 'Link copied. Paste it into a chat.',
  code: 'If you contact support, give this code:',
  nearDays: ['yesterday', 'today', 'tomorrow'],
  nothing: 'Nothing this time. Shake again!',
  startsIn: 'Next packets in',
  endsIn: 'This round ends in',
  days: (/** @type {number} */ days) => (days === 1 ? '1 day' : `${days} days`),
  hours: (/** @type {number} */ hours) => (hours === 1 ? '1 hour' : `${hours} hours`),
  round: (/** @type {number} */ number) => `Round ${number}`,
  live: 'On now',
  ended: 'Ended',
  timetable: 'All rounds',
  rules: 'Rules',
  terms: 'Terms',
  visit: (/** @type {Node} */ sponsor) => ['Visit ', sponsor],
  chances: (/** @type {number} */ left, /** @type {string} */ scope) => `You can win ${left} more${scope}`,
  scopes: { event: '', allowance: '', day: ' in the day', slot: ' in the round' },
  limits: {
    event: 'You have reached your limit for this event. Thank you for taking part!',
    allowance: 'You have no chances left.',
    day: 'You have reached your limit for the day.',
    slot: 'You have reached your limit for this round.',
  },
  renew: 'Check for new chances',
  logIn: 'Log in',
  loggingIn: 'Taking you to the login…',
  welcome: 'Log in to take part.',
  openInWeChat: 'To take part, open this page in WeChat.',
  loggedOut: 'You are not logged in. If logging in fails again, ask the organiser.',
  otherUser: 'This link logs in another account, which would get all that you win here. Switch only if you have changed accounts yourself.',
  stay: 'Keep the account',
  switchUser: 'Switch to the account',
  account: 'Logged in as',
  logOut: 'Log out',
  unopened: 'You have a packet that is not opened yet. Open it before it expires.',
  openIt: 'Open it',
  now: 'The packets are falling. Shake!',
  between_slots: 'No packets are falling right now. You can shake when the time is up.',
  not_announced: 'The event has not been announced yet. Come back later.',
  paused: 'The event is paused. This page tells you when it resumes.',
  isOver: 'The event is over. ',
  over: 'The event is over. The packets that you opened are listed below.',
  starting: 'The service is starting. Shake again in a moment.',
  again: (/** @type {number} */ seconds) => `No answer yet. Nothing is lost: asking again in ${seconds} s.`,
  pending: 'Being checked',
  credited: 'Credited to you',
  unpaid: 'Credited, not paid yet',
  sending: 'Being paid',
  paid: 'Paid',
  lapsed: 'Lapsed',
  partly: (/** @type {string} */ paid, /** @type {string} */ rest) => `${paid} paid. The rest: ${rest.toLowerCase()}`,
  number: (/** @type {string} */ id) => `No. ${id}`,
  rejected: 'Not paid: ask the organiser',
  later: 'It is credited to you once the organiser has checked the books.',
  unauthorized: 'Open this page from your app, which brings your session along.',
  /** @type {Record<string, string>} */
  refusals: {
    limit_reached: 'You have opened as many such packets as you may. This one goes back to its sponsor.',
    already_opened: 'Somebody else has opened this packet. Shake for another one.',
    expired: 'It is too late for this packet. Shake for another one.',
    closed: 'The event is over, and this packet can no longer be opened.',
  },
  invalid: 'This packet is not valid. Shake for another one.',
  owed: 'Not paid yet',
  unreleased: 'A packet can be paid once the organiser has checked it.',
  deadline: (/** @type {string} */ time) => `What is not paid by ${time} may go back to the sponsors.`,
  belowMinimum: (/** @type {string} */ least) => `The smallest payment is ${least}. Packets of one event add up.`,
  withdraw: 'Withdraw',
  confirm: 'Confirm in WeChat',
  retry: 'Try again',
  miniProgram: 'This payment cannot be confirmed inside a mini program. Open this page from a WeChat chat, and withdraw there.',
  outside: 'Only WeChat can confirm this payment. Open this page inside WeChat, and withdraw there.',
  oldWeChat: 'This WeChat cannot confirm the payment. Open this page in the newest WeChat on your phone.',
  unsigned: 'WeChat is not ready to confirm the payment. Your money is safe: try again in a moment.',
  notWithdrawn: 'The withdrawal was not accepted. Ask the organiser.',
  preparing: 'Preparing your payment…',
  slow: 'This takes longer than usual. You can confirm here once the payment is ready.',
  cancelled: 'You have not confirmed the payment. You can still do so.',
  failed: 'WeChat could not ask you to confirm. Update WeChat, or try again.',
  /** @type {Record<string, string>} */
  waits: {
    on_its_way: 'Your money is on its way.',
    needs_withdrawal: 'Withdraw your money to receive it.',
    needs_confirmation: 'This payment waits for your confirmation.',
    by_file: 'The organiser pays this by bank transfer, which can take some days.',
    daily_limit: 'The limit for payments today has been reached. Come back tomorrow for the rest.',
    refused: 'The last payment did not go through. Check your account, then try again later.',
    blocked: 'Your account cannot receive this payment. Check your account, then try again.',
    held: 'Your payment is under review.',
    paused: 'Payments are paused. Come back later.',
    deadline_passed: 'The deadline has passed. Ask the organiser about the rest.',
  },
};

/** @type {typeof ENGLISH} */
const CHINESE = {
  title: '摇红包',
  shake: '摇一摇',
  idle: '恭喜发财',
  how: '点一下红包，然后摇动手机。',
  tap: '点一下红包。',
  mine: '我的红包',
  none: '拆开的红包会列在这里。',
  unlisted: '暂时无法显示你的红包，红包不会丢失。',
  more: '更早的红包',
  open: '開',
  sealed: '点击拆开红包',
  done: '继续',
  won: '恭喜，你摇到了红包！',
  from: (sponsor) => [sponsor, ' 送你一个红包'],
  page: (sponsor) => [sponsor, ' 祝你好运，再摇一次！'],
  wishes: (sponsor) => [sponsor, ' 祝你好运！'],
  greeting: '祝福',
  missed: '没抢到',
  pool: '红包总额',
  top: '单个最高',
  count: '红包个数',
  roundOver: '本轮红包雨结束',
  caught: (count) => `你抢到了 ${count} 个红包`,
  caughtNone: '这一轮没抢到，感谢参与，好运还在后头！',
  caughtNoneAtEnd: '这一轮没抢到，感谢参与！',
  caughtUnknown: '拆开的红包见下方。',
  sound: '声音',
  soundOn: '声音已打开',
  soundOff: '声音已关闭',
  share: '分享',
  shareByMenu: '点击右上角 ··· 分享给好友',
  copy: '复制链接',
  copied: '链接已复制，去聊天里粘贴吧',
  code: '联系客服时，请提供查询码',
  nearDays: ['昨天', '今天', '明天'],
  nothing: '这次没有摇到，再摇一次！',
  startsIn: '距下一轮',
  endsIn: '距本轮结束',
  days: (days) => `${days} 天`,
  hours: (hours) => `${hours} 小时`,
  round: (number) => `第 ${number} 轮`,
  live: '进行中',
  ended: '已结束',
  timetable: '全部场次',
  rules: '活动规则',
  terms: '活动条款',
  visit: (sponsor) => ['了解 ', sponsor],
  chances: (left, scope) => `${scope}还可领 ${left} 个红包`,
  scopes: { event: '', allowance: '', day: '当天', slot: '该轮' },
  limits: {
    event: '你在本次活动中的红包已领满，感谢参与！',
    allowance: '你暂时没有领取机会了。',
    day: '你当天的红包已领满。',
    slot: '你本轮的红包已领满。',
  },
  renew: '刷新领取机会',
  logIn: '登录',
  loggingIn: '正在前往登录…',
  welcome: '登录后即可参与。',
  openInWeChat: '请在微信中打开本页参与活动。',
  loggedOut: '你还没有登录。如果再次登录失败，请联系主办方。',
  otherUser: '此链接会登录另一个账号，之后摇到的红包都将归该账号。如果不是你本人更换了账号，请不要切换。',
  stay: '继续使用账号',
  switchUser: '切换到账号',
  account: '当前账号',
  logOut: '退出登录',
  unopened: '你还有一个红包没拆，请在过期前拆开。',
  openIt: '拆红包',
  now: '红包来了，快摇！',
  between_slots: '现在没有红包，倒计时结束后再摇。',
  not_announced: '活动尚未开始，请稍后再来。',
  paused: '活动暂停中，恢复后本页会提示你。',
  isOver: '活动已结束。',
  over: '活动已结束，拆开的红包见下方。',
  starting: '服务正在启动，请稍后再摇。',
  again: (seconds) => `网络有点忙，红包不会丢：${seconds} 秒后自动重试。`,
  pending: '确认中',
  credited: '已领取',
  unpaid: '已领取，待到账',
  sending: '转账中',
  paid: '已到账',
  lapsed: '已过期',
  partly: (paid, rest) => `已到账 ${paid}，其余${rest}`,
  number: (id) => `红包编号 ${id}`,
  rejected: '领取未成功，请联系主办方',
  later: '主办方确认后，红包就归你了。',
  unauthorized: '请从你的应用打开本页，以便登录。',
  refusals: {
    limit_reached: '你拆开的这类红包已达上限，这个将退还赞助商。',
    already_opened: '这个红包已被别人拆开，再摇一个吧。',
    expired: '这个红包已过期，再摇一个吧。',
    closed: '活动已结束，这个红包不能再拆了。',
  },
  invalid: '这个红包无效，再摇一个吧。',
  owed: '待到账',
  unreleased: '主办方确认后，红包才能到账。',
  deadline: (time) => `${time} 前未到账的金额可能退还赞助商。`,
  belowMinimum: (least) => `满 ${least} 才能到账，同一活动的红包可以累计。`,
  withdraw: '提现',
  confirm: '确认收款',
  retry: '重试',
  miniProgram: '小程序内的网页无法确认收款。请从微信聊天中打开本页再提现。',
  outside: '只能在微信中确认收款。请在微信中打开本页再提现。',
  oldWeChat: '当前微信无法确认收款。请用手机上最新版的微信打开本页。',
  unsigned: '暂时连不上微信，钱不会丢失，请稍后再试。',
  notWithdrawn: '提现没有成功，请联系主办方。',
  preparing: '正在发起提现…',
  slow: '处理时间较长，准备好后可在这里确认收款。',
  cancelled: '你还没有确认收款，可以再次确认。',
  failed: '微信未能打开收款页面，请升级微信或重试。',
  waits: {
    on_its_way: '钱在路上了，请稍候。',
    needs_withdrawal: '提现后即可收款。',
    needs_confirmation: '有一笔钱等你确认收款。',
    by_file: '主办方将通过银行转账给你，可能需要几天。',
    daily_limit: '今天的转账已达上限，其余金额请明天再来查看或领取。',
    refused: '上次转账没有成功，请检查收款账户，稍后重试。',
    blocked: '你的账户暂时无法收款，请检查账户后重试。',
    held: '付款审核中。',
    paused: '转账已暂停，请稍后再来。',
    deadline_passed: '已过截止时间，剩余金额请联系主办方。',
  },
};

/** @type {Partial<typeof ENGLISH>} The words that differ when packets rain. */
const ENGLISH_RAIN = {
  title: 'Red packet rain',
  shake: 'Catch one!',
  how: 'Tap the falling packets.',
  page: (sponsor) => [sponsor, ' wishes you luck. Tap again!'],
  nothing: 'Nothing this time. Tap again!',
  now: 'The packets are falling. Tap them!',
  between_slots: 'No packets are falling right now. The rain begins when the time is up.',
  starting: 'The service is starting. Tap again in a moment.',
  refusals: {
    ...ENGLISH.refusals,
    already_opened: 'Somebody else has opened this packet. Catch another one.',
    expired: 'It is too late for this packet. Catch another one.',
  },
  invalid: 'This packet is not valid. Catch another one.',
};

/** @type {Partial<typeof ENGLISH>} */
const CHINESE_RAIN = {
  title: '红包雨',
  shake: '抢红包',
  how: '点击落下的红包，试试手气！',
  won: '恭喜，你抢到了红包！',
  page: (sponsor) => [sponsor, ' 祝你好运，再抢一个！'],
  nothing: '这次没抢到，再抢一个！',
  now: '红包雨来了，快抢！',
  between_slots: '倒计时结束，红包雨就来。',
  starting: '服务正在启动，请稍后再抢。',
  refusals: { ...CHINESE.refusals, already_opened: '这个红包已被别人拆开，再抢一个吧。', expired: '这个红包已过期，再抢一个吧。' },
  invalid: '这个红包无效，再抢一个吧。',
};

export const language = [...navigator.languages, navigator.language].find((tag) => /^(zh|en)(-\w+)*$/.test(tag)) || 'en';
export const isChinese = language.startsWith('zh');
const PLAIN_WORDS = isChinese ? CHINESE : ENGLISH;
const RAIN_WORDS = isChinese ? CHINESE_RAIN : ENGLISH_RAIN;
export const text = { ...PLAIN_WORDS };

/**
 * Fits `text` to the event's game, and puts the brand's own words into it.
 * @param {PublicEvent['brand']} brand
 */
export function chooseWords({ game, words = {} }) {
  const { button, win, miss, end } = words;
  Object.assign(text, PLAIN_WORDS, game === 'rain' ? RAIN_WORDS : {});
  if (button) text.shake = button;
  if (win) text.won = win;
  if (end) text.over = text.isOver + end;
  if (!miss) return;
  text.nothing = miss;
  text.page = (sponsor) => [...text.wishes(sponsor), miss];
}

const FEN_PER_YUAN = 100;
const SECOND_MS = 1000;
const MINUTE_S = 60;
const HOUR_S = 60 * MINUTE_S;
const DAY_S = 24 * HOUR_S;

/** Chinese counts large numbers in 亿 and 万. They are used only where they lose no digit. */
const CHINESE_UNITS = [{ name: '亿', size: 1e8 }, { name: '万', size: 1e4 }];
const UNIT_PARTS = 100;

const yuan = new Intl.NumberFormat(language, { minimumFractionDigits: 2 });
const plainNumber = new Intl.NumberFormat(language);
const timeFormat = new Intl.DateTimeFormat(language, { hour: 'numeric', minute: '2-digit' });
const dateFormat = new Intl.DateTimeFormat(language, { month: 'short', day: 'numeric' });

const clockText = (/** @type {number[]} */ parts) => parts.map((part) => String(part).padStart(2, '0')).join(':');

/** @param {number} fen */
export const moneyText = (fen) => `¥${yuan.format(fen / FEN_PER_YUAN)}`;

/**
 * Formats a whole number for a headline: short, but never rounded.
 * @param {number} number
 */
export function figureText(number) {
  const unit = isChinese && CHINESE_UNITS.find(({ size }) => number >= size && number % (size / UNIT_PARTS) === 0);
  return unit ? `${number / unit.size}${unit.name}` : plainNumber.format(number);
}

/** @param {number} fen */
export const prizeText = (fen) => (fen % FEN_PER_YUAN ? moneyText(fen) : `¥${figureText(fen / FEN_PER_YUAN)}`);

/**
 * Formats a time of day. Older browsers would write 下午8:00 for 20:00.
 * @param {string} at
 */
export function timeText(at) {
  const moment = new Date(at);
  return isChinese ? clockText([moment.getHours(), moment.getMinutes()]) : timeFormat.format(moment);
}

/**
 * Names a day as people do: today, tomorrow, or by its date.
 * @param {string} at
 * @param {number} now
 */
export function dayText(at, now) {
  const [day, today] = [at, now].map((moment) => new Date(moment).setHours(0, 0, 0, 0));
  // A day on which the clocks change is an hour longer or shorter.
  const daysAhead = Math.round((day - today) / (DAY_S * SECOND_MS));
  return text.nearDays[daysAhead + 1] || dateFormat.format(day);
}

/**
 * @param {string} at
 * @param {number} now
 */
export const momentText = (at, now) => `${dayText(at, now)} ${timeText(at)}`;

/** @param {number} waitMs */
export const retryText = (waitMs) => text.again(Math.ceil(waitMs / SECOND_MS));

/**
 * Formats a countdown: in days and hours, and as a clock on its last day.
 * @param {number} ms
 */
export function countdownText(ms) {
  const seconds = Math.ceil(ms / SECOND_MS);
  const days = Math.floor(seconds / DAY_S);
  const hours = Math.floor((seconds % DAY_S) / HOUR_S);
  if (days) return `${text.days(days)} ${text.hours(hours)}`;
  const clock = [Math.floor((seconds % HOUR_S) / MINUTE_S), seconds % MINUTE_S];
  return clockText(hours ? [hours, ...clock] : clock);
}
