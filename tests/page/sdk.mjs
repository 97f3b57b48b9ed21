// Tests the page's use of WeChat's JS-SDK, and that the stand-ins refuse its misuse: `node --test sdk.mjs`.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { APP_ID, IN_WECHAT, PAGE, Phone, before, tokenFrom } from './phone.mjs';

const LINK = `${PAGE}?channel=poster`;
const TOKEN = tokenFrom(before(25));
const BILL = { mchId: '1900001109', appId: APP_ID, package: 'bill' };
const SHARE_CALLS = ['updateAppMessageShareData', 'updateTimelineShareData'];

const inWeChat = (changes) => new Phone({ event: IN_WECHAT, ...changes }).open(`${LINK}#token=${TOKEN}`);
const obstacleOf = (phone) => phone.settle('obstacleToConfirming()');

test('a transfer follows one wx.config and a check', async () => {
  const phone = inWeChat();
  await phone.settle('Promise.all([startWeChat(), startWeChat()])');
  assert.equal(await obstacleOf(phone), '');
  await phone.settle(`var outcome = requestTransfer(${JSON.stringify(BILL)})`);
  assert.equal(await phone.settle("WeixinJSBridge.calls[0].answer('ok'), outcome"), 'shown');
  const steps = ['preVerifyJSAPI', ...SHARE_CALLS, 'checkJsApi', 'requestMerchantTransfer'];
  assert.deepEqual(await phone.settle('WeixinJSBridge.steps'), steps);
});

test('the SDK loads only inside WeChat, and only if the cluster has a signer', async () => {
  for (const [changes, obstacle] of [[{ event: {} }, ''], [{ userAgent: 'Safari' }, 'outside']]) {
    const phone = inWeChat(changes);
    await phone.settle('startWeChat()');
    assert.equal(await obstacleOf(phone), obstacle);
    assert.deepEqual(phone.requests, []);
  }
});

for (const [part, fault] of Object.entries({ script: { isSdkUp: false }, signer: { isLoginUp: false }, signature: { ticket: 'old' } })) {
  test(`the next withdrawal tries again after a failure of the ${part}`, async () => {
    const phone = inWeChat(fault);
    const cards = () => phone.run('Object.keys(WeixinJSBridge.cards).length');
    await phone.settle('startWeChat()');
    assert.equal(cards(), 0);
    assert.equal(await obstacleOf(phone), 'unsigned');
    const { isSdkUp, isLoginUp, ticket } = new Phone();
    Object.assign(phone, { isSdkUp, isLoginUp, ticket });
    assert.equal(await obstacleOf(phone), '');
    assert.equal(cards(), 2);
  });
}

test('a signature that WeChat no longer accepts is replaced', async () => {
  const phone = inWeChat();
  await phone.settle('startWeChat()');
  await phone.settle("WeixinJSBridge.invoke('preVerifyJSAPI', {}, () => {})");
  assert.equal(await obstacleOf(phone), 'failed');
  assert.equal(await obstacleOf(phone), '');
});

test('the address that WeChat checks is signed, also if the page has changed it', async () => {
  for (const system of ['iPhone', 'Android']) {
    const phone = new Phone({ event: IN_WECHAT, userAgent: `${system} MicroMessenger`, hasStorage: false });
    assert.equal(await obstacleOf(phone.open(`${PAGE}enter?channel=poster`, `token=${TOKEN}`)), '');
  }
});

test('a share card has the best picture and the query, and no token goes anywhere', async () => {
  const brand = { title: 'Spring', description: 'Come', logo_url: '/v1/event/logo' };
  const withBanner = { ...brand, banner_url: '/v1/event/banner' };
  const brands = { logo: brand, banner: withBanner, share: { ...withBanner, share_url: '/v1/event/share' } };
  for (const [picture, brand] of Object.entries(brands)) {
    const phone = inWeChat({ event: { ...IN_WECHAT, brand }, hasStorage: false, ticket: 'old' });
    phone.address.hash = `token=${TOKEN}`;
    await phone.settle('startWeChat()');
    phone.ticket = new Phone().ticket;
    const cards = await phone.settle('startWeChat().then(() => WeixinJSBridge.cards)');
    const card = { title: 'Spring', desc: 'Come', link: LINK, imgUrl: `${PAGE}v1/event/${picture}` };
    assert.deepEqual(cards, { updateAppMessageShareData: card, updateTimelineShareData: { ...card, desc: undefined } });
    assert.ok(!phone.requests.join().includes(TOKEN));
  }
});

test("the stand-in refuses what WeChat's documents refuse", async () => {
  const phone = inWeChat();
  const refusalOf = async (name, argument) => {
    await phone.settle(`WeixinJSBridge.invoke('${name}', ${JSON.stringify(argument)}, () => {})`);
    return phone.settle("WeixinJSBridge.refusals.pop()?.split(': ')[1]");
  };
  for (const name of ['checkJsApi', 'requestMerchantTransfer', ...SHARE_CALLS]) {
    assert.equal(await refusalOf(name, BILL), 'permission denied');
  }
  await phone.settle('startWeChat()');
  for (const [name, argument, refusal] of [
    ['scanQRCode', {}, 'permission denied'],
    ['checkJsApi', {}, 'invalid argument'],
    ['requestMerchantTransfer', { ...BILL, mchId: 1900001109 }, 'invalid argument'],
    ['requestMerchantTransfer', { ...BILL, appId: 'wx2' }, 'invalid appid'],
    ['updateTimelineShareData', { title: 'a', link: LINK, imgUrl: '/logo' }, 'invalid argument'],
    ['updateTimelineShareData', { title: 'a', link: 'https://other.example/' }, 'link must be in js secure domain list'],
    ['preVerifyJSAPI', { verifyAppId: 'wx2' }, 'invalid appid'],
  ]) {
    assert.equal(await refusalOf(name, argument), refusal);
  }
});
