// Runs before the page: a stand-in for the bridge that WeChat adds to its pages. It records transfers, and the test
// answers them.
//
// It allows every call until `WeixinJSBridge.enforce(appId)`. From then on it refuses what WeChat's documents refuse.

{
  /** The ticket of login/local_wechat.py. */
  const TICKET = 'local-jsapi-ticket';
  const CONFIG = 'preVerifyJSAPI';
  const TRANSFER = 'requestMerchantTransfer';
  const TRANSFER_LENGTHS_MAX = { mchId: 32, appId: 32, package: 1024 };
  const SHARE_CALLS = ['updateAppMessageShareData', 'updateTimelineShareData'];
  const SIGNAL = 'weixin://dispatch_message/';
  /** Time in which the browser reports a frame that it has blocked. */
  const BLOCKED_WITHIN_MS = 200;

  const currentAddress = () => location.href.split('#')[0];
  const loadedAddress = currentAddress();
  /** iOS knows only the address at which the document was loaded. */
  const checkedAddress = () => (/iPhone/.test(navigator.userAgent) ? loadedAddress : currentAddress());
  const isAndroid = () => /Android/.test(navigator.userAgent);

  let enforcedAppId;
  /** The last valid `wx.config`. */
  let grant;
  /** Resolves to true if the page lets the bridge signal WeChat. */
  let signalling;

  /** Signals as WeChat on Android did: by a hidden frame, which a content policy can block. */
  const signal = () =>
    new Promise((resolve) => {
      const onViolation = ({ blockedURI, effectiveDirective }) =>
        effectiveDirective === 'frame-src' && !blockedURI.startsWith('http') && resolve(false);
      document.addEventListener('securitypolicyviolation', onViolation);
      // Without the sandbox, Chromium would ask which program opens that scheme, and take no tap meanwhile.
      document.documentElement.append(Object.assign(document.createElement('iframe'), { hidden: true, sandbox: '', src: SIGNAL }));
      setTimeout(resolve, BLOCKED_WITHIN_MS, true);
    });

  const sha1 = async (text) => {
    const digest = await crypto.subtle.digest('SHA-1', new TextEncoder().encode(text));
    return [...new Uint8Array(digest)].map((byte) => byte.toString(16).padStart(2, '0')).join('');
  };

  const configFault = async ({ verifyAppId, verifyNonceStr, verifyTimestamp, verifySignature, verifyJsApiList }) => {
    if (verifyAppId !== enforcedAppId) return 'invalid appid';
    if (!Array.isArray(verifyJsApiList) || !verifyJsApiList.length) return 'param is empty';
    const signed = `jsapi_ticket=${bridge.ticket}&noncestr=${verifyNonceStr}&timestamp=${verifyTimestamp}&url=${checkedAddress()}`;
    return verifySignature === (await sha1(signed)) ? '' : 'invalid signature';
  };

  const transferFault = (argument) => {
    const fits = ([name, length]) => typeof argument[name] === 'string' && argument[name] && argument[name].length <= length;
    if (!Object.entries(TRANSFER_LENGTHS_MAX).every(fits)) return 'invalid argument';
    return argument.appId === enforcedAppId ? '' : 'invalid appid';
  };

  const shareFault = ({ title, link, imgUrl }) => {
    const isAbsolute = (url) => /^https?:\/\//.test(url);
    if (!title || !isAbsolute(link) || (imgUrl && !isAbsolute(imgUrl))) return 'invalid argument';
    return new URL(link).host === location.host ? '' : 'link must be in js secure domain list';
  };

  /** Returns why WeChat would refuse a call, or an empty text. */
  const faultOf = async (name, argument) => {
    signalling ??= signal();
    if (!(await signalling)) return 'the content policy blocks the signal';
    if (name === CONFIG) return configFault(argument);
    if (grant?.address !== checkedAddress() || !grant.names.includes(name)) return 'permission denied';
    if (name === TRANSFER) return transferFault(argument);
    if (SHARE_CALLS.includes(name)) return shareFault(argument);
    return Array.isArray(argument.jsApiList) ? '' : 'invalid argument';
  };

  const perform = (name, argument, answer) => {
    const ok = { err_msg: `${name}:ok` };
    if (name === CONFIG) {
      grant = { address: checkedAddress(), names: argument.verifyJsApiList };
      answer(ok);
    } else if (name === 'checkJsApi') {
      const result = { [argument.jsApiList[0]]: bridge.canTransfer };
      answer({ ...ok, checkResult: isAndroid() || !enforcedAppId ? JSON.stringify(result) : result });
    } else if (SHARE_CALLS.includes(name)) {
      const { title, desc, link, imgUrl } = argument;
      bridge.cards[name] = { title, desc, link, imgUrl };
      answer(ok);
    } else {
      bridge.calls.push({ name, argument, answer: (outcome) => answer({ err_msg: `${name}:${outcome}` }) });
    }
  };

  const bridge = {
    /** The transfers that were allowed. */
    calls: [],
    /** The share cards by the call that set them. */
    cards: {},
    /** Every call's name, in order. */
    steps: [],
    /** The calls that were refused, as `name: reason`. */
    refusals: [],
    canTransfer: true,
    ticket: TICKET,
    enforce(appId) {
      enforcedAppId = appId;
    },
    async invoke(name, argument, answer) {
      bridge.steps.push(name);
      const fault = enforcedAppId && (await faultOf(name, argument));
      if (!fault) return perform(name, argument, answer);
      if (name === CONFIG) grant = undefined;
      bridge.refusals.push(`${name}: ${fault}`);
      return answer({ err_msg: `${name}:fail_${fault}` });
    },
  };
  window.WeixinJSBridge = bridge;
}
