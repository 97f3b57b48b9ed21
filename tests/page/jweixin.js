// A stand-in for WeChat's JS-SDK, with the functions that the page uses. Tests serve it at the SDK's address. Like the
// SDK, it passes each call and its signature to the bridge (wechat.js), which checks them.
//
// It has the SDK's pitfalls: `ready` also fires after `error`, it does not wait for a second `config`, and the script
// does nothing where `jWeixin` exists.

if (!window.jWeixin) {
  let settings = {};
  let hasVerdict = false;
  let onError = () => {};
  const waiting = [];

  const invoke = (name, argument, { success, fail, complete }) => {
    const signature = {
      verifyAppId: settings.appId,
      verifyTimestamp: String(settings.timestamp),
      verifyNonceStr: settings.nonceStr,
      verifySignature: settings.signature,
    };
    window.WeixinJSBridge?.invoke(name, { ...argument, ...signature }, ({ err_msg: errMsg, checkResult }) => {
      const result = { errMsg, checkResult: typeof checkResult === 'string' ? JSON.parse(checkResult) : checkResult };
      (errMsg.endsWith(':ok') ? success : fail)?.(result);
      complete?.(result);
    });
  };

  const verify = () =>
    invoke('preVerifyJSAPI', { verifyJsApiList: settings.jsApiList }, {
      fail: (result) => onError(result),
      complete() {
        hasVerdict = true;
        for (const callback of waiting.splice(0)) callback();
      },
    });

  window.jWeixin = {
    config(given) {
      settings = given;
      if (!/MicroMessenger/i.test(navigator.userAgent)) return;
      if (window.WeixinJSBridge) verify();
      else document.addEventListener('WeixinJSBridgeReady', verify);
    },
    ready(callback) {
      if (hasVerdict) callback();
      else waiting.push(callback);
    },
    error(callback) {
      onError = callback;
    },
    checkJsApi: ({ jsApiList, ...callbacks }) => invoke('checkJsApi', { jsApiList }, callbacks),
    updateAppMessageShareData: ({ title, desc, link, imgUrl, ...callbacks }) =>
      invoke('updateAppMessageShareData', { title, desc, link, imgUrl }, callbacks),
    updateTimelineShareData: ({ title, link, imgUrl, ...callbacks }) =>
      invoke('updateTimelineShareData', { title, link, imgUrl }, callbacks),
  };
  window.wx = window.jWeixin;
}
