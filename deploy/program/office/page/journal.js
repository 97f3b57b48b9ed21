// The audit journal: who did what, the newest first.
//
// Invariant: reading it is costly for the cluster, so it is read on entering the tab and then once a minute.

import { element } from '../../monitor/src/console/draw.js';
import { action, say, translate, whole } from '../../monitor/src/console/words.js';
import { ROLES, read } from './api.js';
import { actor, badge, button, field, form, moment, nothing, sayCode, table, zoneOf } from './parts.js';

/** @import { Tone } from './parts.js' */
/** @import { Act, View } from './types.js' */

const PAGE_ROWS = 50;
const READ_EVERY_MS = 60_000;
/** @type {Record<string, Tone | undefined>} */
const TONES = { done: 'good', failed: 'bad', routine: 'plain', interrupted: 'plain' };
const TREASURY = 'treasury';

/** The actions that the console does not translate (`security/journal/action.rs` in crate `admin`). */
const ACTIONS = {
  'sign in': '登录',
  'sign out': '退出',
  'instruct the treasury': '执行已确认的申请',
  'look a user up': '查询用户',
  'download (.+) of build (.{8}).*': '下载 $1（活动 $2）',
  'download (.+) of a draft': '下载草稿中的 $1',
  'download (.+)': '下载 $1',
  'hold a user': '暂缓用户付款',
  'free a user': '解除暂缓付款',
  'appoint (.+) as treasurer': '任命 $1 为财务',
  "send a build's keys": '下发红包密钥',
  'write to the books': '写入账簿',
  'add an entry to the cash book': '登记现金账',
  'set the delay of releases': '设置付款前审核时间',
  'start exporting payments': '开始导出代发文件',
  'finish exporting payments': '完成导出代发文件',
  'start importing payments': '开始导入银行回盘',
  'finish importing payments': '完成导入银行回盘',
  'start lapsing unpaid money': '开始作废逾期款项',
  'finish lapsing unpaid money': '完成作废逾期款项',
  'finish a step of payouts': '完成一项付款操作',
  'change payouts': '修改付款设置',
  'catch up after a restore': '恢复数据后补账',
  'delete an event': '删除活动',
  'add a login service': '添加登录服务',
  'add a session key': '添加会话密钥',
  'add node (.+)': '添加节点 $1',
  'remove node (.+)': '移除节点 $1',
};

/** @type {Act[] | null} */
let acts = null;
let readMs = 0;
let filter = '';
let rowsMax = PAGE_ROWS;
/** @type {WeakMap<Act, Record<string, string>>} The text in which an entry is searched, by language. Making all takes seconds. */
const searchTexts = new WeakMap();

async function load() {
  if (Date.now() - readMs < READ_EVERY_MS) return;
  acts = (await read('office/journal')).reverse();
  readMs = Date.now();
}

/**
 * Returns true if an entry only admits the treasury to the books. A node writes one for each minute in which the
 * treasury books something, and never learns an outcome (`direct_writes.rs` in crate `node`).
 * @param {Act} act
 */
const isRoutine = ({ action, by, outcome }) => action === 'write to the books' && by === TREASURY && outcome === 'unknown';

/** @param {Act} act */
function outcomeOf(act) {
  // An amendment ends the treasury's run of releases too. It begins the next by itself, and a notice tells if it cannot.
  const isInterrupted = act.action === 'finish releasing credits' && act.by === TREASURY && act.outcome === 'failed';
  if (isInterrupted) return 'interrupted';
  return isRoutine(act) ? 'routine' : act.outcome;
}

/** @param {Act} act */
function describe(act) {
  if (isRoutine(act)) return say('act.routine');
  if (act.action === 'refund the sponsors') return say('act.refund');
  const role = new RegExp(`（(${ROLES.join('|')})）$`);
  return action(translate(act.action, ACTIONS)).replace(role, (_, code) => `（${sayCode('role', code)}）`);
}

/**
 * Returns the user or the person whom an act is about. The journal keeps only the start of a long request.
 * @param {Act} act
 */
function subject({ request }) {
  try {
    const { user, look_up, name } = JSON.parse(request);
    return String(user ?? look_up ?? name ?? '');
  } catch {
    return '';
  }
}

/** @param {Act} act */
function searchText(act) {
  const parts = [act.by, actor(act.by), act.approved_by, act.action, describe(act), subject(act), act.reason, sayCode('outcome', outcomeOf(act)), moment(act.at_ms, undefined)];
  return parts.join(' ').toLowerCase();
}

/** @param {Act} act */
function matches(act) {
  if (!filter) return true;
  const texts = searchTexts.get(act) ?? {};
  searchTexts.set(act, texts);
  const text = (texts[document.documentElement.lang] ??= searchText(act));
  return filter.toLowerCase().split(/\s+/).every((word) => text.includes(word));
}

/** @param {Act} act */
function row(act) {
  const notes = [subject(act), act.reason].filter(Boolean).join(' · ');
  const outcome = outcomeOf(act);
  const message = !isRoutine(act) && act.message;
  return [
    [describe(act), notes && element('small', {}, notes), message && element('small', { lang: 'en' }, message)],
    [`${actor(act.by)} · ${sayCode('role', act.role)}`, act.approved_by && element('small', {}, say('with_approver', actor(act.approved_by)))],
    moment(act.at_ms, undefined),
    badge(TONES[outcome] ?? 'warn', sayCode('outcome', outcome)),
  ];
}

/** @type {View} */
export const journal = {
  role: 'viewer',
  everyMs: 5_000,
  loaders: [load],
  enter() { readMs = 0; },
  draw() {
    const search = element('section.card.search', {}, form('filter', [field('words', { required: null, type: 'search', value: filter })]));
    const shown = acts?.filter(matches) ?? [];
    if (shown.length === 0) return [search, nothing(acts ? 'no_entries' : 'loading')];
    return [search, element('section.card', { id: 'journal' },
      element('small', {}, say('journal_count', whole(shown.length), zoneOf(undefined))),
      table(['action', 'person', '#time', '#outcome'], shown.slice(0, rowsMax).map(row)),
      shown.length > rowsMax && button('more'))];
  },
  actions: {
    filter(words) {
      filter = words.trim();
      rowsMax = PAGE_ROWS;
    },
    more() { rowsMax += PAGE_ROWS; },
  },
};
