// A sponsor's script: tells the test which of its files it has found, and what else it can reach.

const works = (act) => Promise.resolve().then(act).then(() => true, () => false);
const checks = {
  text: greeting.textContent === "It's 新年" && greeting.getAttribute('href') === '#top',
  picture: await works(() => picture.decode()),
  style: getComputedStyle(greeting).backgroundImage.includes('blob:'),
  json: (await fetch('parts/prizes.json')).headers.get('content-type') === 'application/json',
  link: shop.dispatchEvent(new MouseEvent('click', { bubbles: true, cancelable: true })),
  session: await works(() => localStorage.hongbao),
  page: await works(() => parent.document.title),
  network: await works(() => fetch('/healthz', { mode: 'no-cors' })),
};
// As a game does that is played again; the name outlives that.
if (name !== 'again') {
  name = 'again';
  location.reload();
} else {
  parent.postMessage({ has: Object.keys(checks).filter((name) => checks[name]).join(' ') }, '*');
}
