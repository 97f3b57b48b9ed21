// Service worker: keeps the page's own files, so that a reload while the node is away still shows the packet that was
// won and the sponsors' files. page.js stores those itself, since the first visit begins without a worker.
//
// The network comes first: the page has to fit the node that it calls.

const FILES = ['./', 'page.css', 'notices.js', 'page.js'].map((file) => new URL(file, location).pathname);

async function serve(request, path) {
  const answer = await fetch(request).catch(() => Response.error());
  try {
    const cache = await caches.open('page');
    if (!answer.ok && answer.type !== 'opaqueredirect') return (await cache.match(path)) || answer;
    if (answer.ok) await cache.put(path, answer.clone());
  } catch {} // Storage is full or switched off.
  return answer;
}

addEventListener('install', (event) => event.waitUntil(caches.open('page').then((cache) => cache.addAll(FILES))));

addEventListener('fetch', (event) => {
  const path = new URL(event.request.url).pathname;
  if (FILES.includes(path)) event.respondWith(serve(event.request, path));
});
