// Tells the user when the page cannot work: the browser is too old, page.js did not arrive, or page.js has a fault.
//
// It is ECMAScript 5 and needs nothing of page.js, so that browsers which cannot parse that file still run this one.

(function () {
  'use strict';

  var SCRIPT = 'page.js';

  /**
   * Returns an element of index.html.
   * @param {string} id
   * @returns {HTMLElement}
   */
  function element(id) {
    return /** @type {HTMLElement} */ (document.getElementById(id));
  }

  /**
   * Tells the browsers that the page is made for from older ones by features, since apps rewrite the user agent.
   * @returns {boolean}
   */
  function isRecentEnough() {
    var hasWhatChrome70Brought = typeof Symbol === 'function' && 'description' in Symbol.prototype;
    var hasWhatSafari13Brought = 'PointerEvent' in window;
    // An app may have added those two to an older engine, but it cannot add modules.
    var hasModules = 'noModule' in document.createElement('script');
    return hasWhatChrome70Brought && hasWhatSafari13Brought && hasModules;
  }

  /**
   * Shows an exception of page.js, above the packet if one covers the page.
   * @param {unknown} cause
   */
  function showFault(cause) {
    var place = element('won').hasAttribute('open') ? element('won') : document.body;
    element('cause').textContent = String(cause);
    place.insertBefore(element('fault'), place.firstChild);
    element('fault').removeAttribute('hidden');
  }

  /**
   * Handles an exception, or a file that did not load. Apps run scripts of their own in the page: those are ignored.
   * @param {ErrorEvent} event
   */
  function onError(event) {
    if (event.target instanceof HTMLScriptElement && String(event.target.getAttribute('src')).split('?')[0] === SCRIPT) {
      element('main').setAttribute('hidden', '');
      element('not-loaded').removeAttribute('hidden');
    } else if (String(event.filename).indexOf(SCRIPT) !== -1) {
      showFault(event.error || event.message);
    }
  }

  /**
   * Handles an exception in an asynchronous function. Those that the browser makes may lack a stack.
   * @param {PromiseRejectionEvent} event
   */
  function onRejection(event) {
    var cause = event.reason;
    if (cause instanceof Error && (!cause.stack || cause.stack.indexOf(SCRIPT) !== -1)) {
      showFault(cause);
    }
  }

  if (isRecentEnough()) {
    // The error of an element does not bubble, so it is captured.
    window.addEventListener('error', onError, true);
    window.addEventListener('unhandledrejection', onRejection);
  } else {
    element('main').setAttribute('hidden', '');
    element('too-old').removeAttribute('hidden');
    // The user may forward the link, which must carry no token.
    history.replaceState(null, '', location.pathname + location.search);
  }
})();
