// Runs before the page: takes from Chromium what Safari 13 or Chrome 70 lacks, or what an app's web view may lack.

const MISSING = [
  [window, 'globalThis BigInt structuredClone queueMicrotask reportError WeakRef ResizeObserver'],
  [AbortSignal, 'timeout any abort'],
  [AbortSignal.prototype, 'reason throwIfAborted'],
  [Array.prototype, 'at findLast findLastIndex toReversed toSorted toSpliced with'],
  [String.prototype, 'at replaceAll matchAll'],
  [Object, 'fromEntries hasOwn groupBy'],
  [Promise, 'allSettled any withResolvers try'],
  [Response, 'json'],
  [Blob.prototype, 'text arrayBuffer stream bytes'],
  [DataView.prototype, 'getBigUint64 getBigInt64'],
  [Element.prototype, 'replaceChildren ariaBusy ariaLabel ariaHidden role'],
  [HTMLElement.prototype, 'inert oncancel onclose'],
  [HTMLDialogElement.prototype, 'open show showModal close'],
  [Navigator.prototype, 'vibrate connection serviceWorker'],
  [Intl, 'RelativeTimeFormat ListFormat Locale DisplayNames Segmenter'],
];

for (const [owner, names] of MISSING) {
  for (const name of names.split(' ')) delete owner[name];
}

/** Makes a constructor of `Intl` throw for an option. Old browsers throw, or ignore the option and print something else. */
function refuseOption(kind, isTooNew) {
  const Real = Intl[kind];
  Intl[kind] = function (language, options = {}) {
    if (isTooNew(options)) throw new RangeError(`Intl.${kind} has no such option`);
    return new Real(language, options);
  };
}

refuseOption('NumberFormat', (options) => options.currencyDisplay === 'narrowSymbol');
refuseOption('DateTimeFormat', (options) => options.timeStyle || options.dateStyle);
