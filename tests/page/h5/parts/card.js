// A sponsor's script: tells the test which of its files it has found, and what else it can reach.

const works = (act) => Promise.resolve().then(act).then(() => true, () => false);
const checks = {
  text: greeting.textContent === "It's 新年" && greeting.getAttribute('href') === '#top',
  picture: await works(() => picture.decode()),
  style: getComputedStyle(greeting).backgroundImage.includes('blob:'),
  fetched: await works(() => fetch('parts/card.css')),
  session: await works(() => localStorage.hongbao),
  page: await works(() => parent.document.title),
  network: await works(() => fetch('/healthz', { mode: 'no-cors' })),
};
parent.postMessage({ has: Object.keys(checks).filter((name) => checks[name]).join(' ') }, '*');
