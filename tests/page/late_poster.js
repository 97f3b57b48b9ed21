// Runs before the page: keeps the sponsors' files from it until the test calls `releasePoster`.

const posterReleased = new Promise((release) => (window.releasePoster = release));
if (window.caches) {
  const open = caches.open.bind(caches);
  caches.open = (name) => posterReleased.then(() => open(name));
}
