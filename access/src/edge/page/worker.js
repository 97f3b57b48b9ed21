// Service worker: keeps the page's own files, so that a reload while the node is away still shows the packet that was
// won and the sponsors' files. page.js stores those itself, since the first visit begins without a worker.
//
// The network comes first: the page has to fit the node that it calls. A silent node holds the document only briefly.

// The edge adds each file's version, so that the browser's cache answers what the page has just loaded.
const ADDRESSES = ['./', 'page.css', 'notices.js', 'page.js'].map((file) => new URL(file, location));
const FILES = ADDRESSES.map((address) => address.pathname);
const SILENT_AFTER_MS = 3000;

async function install() {
  const cache = await caches.open('page');
  for (const address of ADDRESSES) {
    const answer = await fetch(address);
    if (!answer.ok) throw new Error(`${address} was answered with ${answer.status}`);
    await cache.put(address.pathname, answer);
  }
}

async function serve(request, path) {
  const answer = await fetch(request).catch(() => Response.error());
  try {
    const cache = await caches.open('page');
    if (!answer.ok && answer.type !== 'opaqueredirect') return (await cache.match(path, { ignoreVary: true })) || answer;
    if (answer.ok) await cache.put(path, answer.clone());
  } catch {} // Storage is full or switched off.
  return answer;
}

/** Returns the kept document after a while, and never if there is none. */
async function keptLater(path) {
  await new Promise((wake) => setTimeout(wake, SILENT_AFTER_MS));
  const kept = await caches.match(path, { cacheName: 'page', ignoreVary: true }).catch(() => undefined);
  return kept || new Promise(() => {});
}

addEventListener('install', (event) => event.waitUntil(install()));

addEventListener('fetch', (event) => {
  const path = new URL(event.request.url).pathname;
  if (!FILES.includes(path)) return;
  const served = serve(event.request, path);
  // A late answer still renews the kept file.
  event.waitUntil(served);
  event.respondWith(event.request.mode === 'navigate' ? Promise.race([served, keptLater(path)]) : served);
});
