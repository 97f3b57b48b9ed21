// Says in the reader's language what has gone wrong and who can fix it. The server's own message is folded below that.
//
// Invariant: the words follow from an error's reason or code, never from its message.

import { element } from '../../monitor/src/console/draw.js';
import { say } from '../../monitor/src/console/words.js';
import { callout, moment, money } from './parts.js';

/** @import { Tone } from './parts.js' */
/** @import { Failure, Words } from './types.js' */

/**
 * @param {string} message
 * @param {boolean} namesTheFix True if only the message says which input is wrong.
 */
function folded(message, namesTheFix) {
  // A redraw would otherwise fold what the reader has opened.
  const isOpen = [...document.querySelectorAll('details[open] > .said')].some(({ textContent }) => textContent === message);
  return element('details', { open: isOpen || namesTheFix ? '' : null }, element('summary', {}, say('details')), element('small.said', { lang: 'en' }, message));
}

/**
 * @param {Failure} failed
 * @param {{ tone?: Tone, remark?: string, timezone?: string }} options
 */
export function failure({ code, reason, fields = {}, message, step }, { tone = 'bad', remark, timezone } = {}) {
  const keys = [reason !== code && `error.${reason}`, `error.${step}.${code}`, `error.${code}`];
  const key = keys.find((key) => key && say(key) !== key) || 'error.error';
  const { until_ms, fen, by, event, office, file } = fields;
  const detail = (until_ms ? moment(until_ms, timezone) : null) ?? (fen === undefined ? null : money(fen)) ?? by ?? event ?? office ?? file ?? '–';
  return callout(tone, element('b', {}, say(key, detail), remark), message && folded(message, key.endsWith('.bad_request')));
}

/** @type {Words} A key has a code or a reason, or a step and a code. `{0}` is the reason's main field. */
export const FAILURE_WORDS = {
  details: ['Technical details', '技术详情（英文）'],
  'error.signed_out': ['This token is unknown, expired or revoked. Ask a treasurer for an invitation.', '令牌无效、已过期或已吊销。请联系财务重新邀请。'],
  'error.not_approved': ['Your token does not work yet. Try again once a treasurer has approved you.', '令牌尚未生效。请在财务批准后重试。'],
  'error.no_invitation': ['This invitation is unknown or has expired. Ask for a new one.', '邀请不存在或已过期。请重新获取邀请。'],
  'error.invitation_used': ['This invitation has been used. If that was not you, tell a treasurer at once.', '该邀请已被使用。如非本人操作，请立即告知财务。'],
  'error.check_code': ['The code differs. If you heard it correctly, somebody else used the invitation: decline.', '核对码不符。如输入无误，说明邀请已被他人使用，请驳回。'],
  'error.denied': ['You may not do this.', '你无权执行此操作。'],
  'error.bad_request': ['The input is invalid.', '输入有误。'],
  'error.not_found': ['This does not exist, or has expired.', '内容不存在或已过期。'],
  'error.conflict': ['Somebody has changed this meanwhile. Look at it again.', '内容已被他人修改，请重新查看。'],
  'error.guard': ['A safety check has stopped this.', '操作未通过安全检查。'],
  'error.unverified': ['The data fails a check. Tell an operator.', '数据校验未通过，请联系运维。'],
  'error.unavailable': ['The cluster does not answer. Try again, or open the office of another zone.', '集群暂无应答。请重试，或打开其他可用区的工作台。'],
  'error.unknown': ['No answer came, so this may have taken effect. Check its state before you repeat it.', '未收到应答，操作可能已生效。请先查看状态再重试。'],
  'error.error': ['Something went wrong. Tell an operator.', '出现错误，请联系运维。'],
  'error.unhealthy': ['The cluster is not healthy enough for this. Tell an operator, and try again afterwards.', '集群当前状态不佳，无法执行。请联系运维处理后重试。'],
  'error.invariant_broken': ['The books do not add up. Do nothing more, and tell an operator at once.', '账目校验不平。请停止操作，并立即联系运维。'],
  'error.idle': ['You were signed out after 30 minutes without input. Sign in again.', '你已 30 分钟未操作，系统已自动退出。请重新登录。'],
  'error.ended': ['You were signed out: your sign-in has ended, or your access has expired or was revoked.', '你已被退出：本次登录已结束，或你的权限已过期、已吊销。请重新登录。'],
  'error.look_up.bad_request': ['This is no id of a user, a packet or an order. Check it for typing errors.', '这不是有效的用户 ID、红包编号或付款单号，请检查是否输入有误。'],

  'error.awaits_approval': ['Another treasurer has to approve this under “Requests”.', '此操作还需另一位财务在“审批”页批准。'],
  'error.request_declined': ['{0} has declined the request.', '申请已被 {0} 驳回。'],
  'error.request_expired': ['Nobody approved the request in time. Make a new one.', '申请未在有效期内获得批准，请重新申请。'],
  'error.needs_passkey': ['This needs a sign-in with your passkey, at {0}. If you have none, ask a treasurer for a new invitation.', '此操作需要在 {0} 用通行密钥登录。如果还没有通行密钥，请让财务重新邀请你。'],
  'error.contended': ['Somebody changed the same record at the same time. Try again.', '有人同时修改了同一条记录，请重试。'],
  'error.no_quorum': ['Too few of the cluster’s zones are working. Tell an operator, and try again later.', '集群可用的机房不足。请联系运维，稍后重试。'],
  'error.no_endpoint': ['The nodes are too old for this. Ask an operator to upgrade them.', '节点版本过旧，不支持此操作。请联系运维升级。'],
  'error.no_active_event': ['No event is running.', '当前没有进行中的活动。'],
  'error.event_running': ['An event is still running. Finish it first.', '还有活动正在进行，请先结束该活动。'],
  'error.event_id_used': ['An earlier event had the id “{0}”. Enter a new id in the workbook, and upload it again.', '活动编号“{0}”已被以往的活动使用。请在工作簿中换一个编号，再重新上传。'],
  'error.event_not_open': ['The event is closed, so its plan can no longer change.', '活动已关闭，不能再变更计划。'],
  'error.event_not_ended': ['The event is not finished yet. Finish it first.', '活动尚未清算，请先结束活动并清算。'],
  'error.event_deleted': ['The event was deleted. Only its archive is left.', '活动已删除，记录仅存于归档文件。'],
  'error.grace_period': ['Users can open their packets until {0}. The books close after that.', '用户在 {0} 之前仍可拆红包，之后才能清算。'],
  'error.review_period': ['The last winners can be reviewed until {0}. They are paid after that.', '最后一批中奖用户的审核时间到 {0} 为止，之后才会付款。'],
  'error.opens_queued': ['Some opened packets are not booked yet. If that lasts, tell an operator.', '部分已拆开的红包还在排队入账。如长时间没有变化，请联系运维。'],
  'error.mismatches': ['The reconciliation found differences, so no more money moves. Give the signed report to an operator.', '对账发现差异，资金操作已停止。请下载签名报告，交给运维排查。'],
  'error.dead_letters': ['Some opened packets could not be booked. An operator has to look at them first.', '部分已拆开的红包无法入账，需要运维先行处理。'],
  'error.missing_journals': ['A machine’s record of the packets that it gave out is missing. Tell an operator.', '部分机器的发放日志缺失，无法完成对账。请联系运维。'],
  'error.unjournalled': ['Packets worth {0} are in no machine’s record. Tell an operator.', '有 {0} 的红包不在发放日志中，请联系运维排查。'],
  'error.payouts_not_begun': ['No money has been released for payment yet.', '本活动还没有放款，暂无可处理的款项。'],
  'error.payouts_paused': ['Payouts are paused. Resume them first.', '付款已暂停，请先申请恢复付款。'],
  'error.account_changed': ['The cluster now has another paying account than this event. Tell an operator.', '集群当前的付款账户与本活动的不一致，请联系运维。'],
  'error.winners_unpaid': ['{0} has not reached the winners yet. The event is finished once that is paid or has lapsed.', '还有 {0} 未付给中奖用户。付清或逾期作废后，活动才能结清。'],
  'error.credits_unreleased': ['{0} was won, but never released for payment. Tell an operator.', '有 {0} 已入账但从未放款，请联系运维。'],
  'error.other_way': ['This event is paid in another way, so this step does not apply.', '本活动采用其他付款方式，不适用此操作。'],
  'error.reference_used': ['This reference is booked already, with {0}. Check the number.', '该流水号或凭证号已登记过，金额为 {0}。请核对号码。'],
  'error.exceeds_due': ['Only {0} is due to this sponsor. Check the amount.', '该赞助商的应退金额只有 {0}，请核对金额。'],
  'error.uncovered': ['A sponsor’s deposits lack {0}. List the missing payment on the sheet “deposits”, or lower the budget.', '某赞助商的到账金额还差 {0}。请在“到账记录”表中补登，或调低预算。'],
  'error.deposits_needed': ['It is unclear whether a sponsor has paid {0}. List the payments on the sheet “deposits”.', '无法判断赞助商的 {0} 是否实际到账。请在“到账记录”表中列出各笔款项。'],
  'error.unchecked': ['The cluster was restored from a backup. First compare its books with the bank’s statement, together with an operator.', '集群曾从备份恢复，请先与运维一起按银行对账单核对账目。'],
  'error.behind': ['The cluster was restored from a backup, and an operator has to bring the books up to date first.', '集群刚从备份恢复，需要运维先完成补账。'],
  'error.back_end_silent': ['The payment provider does not answer. Try again later.', '付款渠道暂无应答，请稍后重试。'],
};
