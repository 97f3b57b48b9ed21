// Runs before the page: records its shakes, refuses its first requests for manifest and list, and has the test's checks.

/** The client repeats a request at once, so only two refusals make a call fail. */
const REFUSALS = 2;

const probe = {
  shakes: [],
  manifests: 0,
  lists: 0,

  /** Shakes, and returns the version of the resources that the last shake claimed. */
  claimed() {
    document.getElementById('shake').click();
    return probe.shakes.at(-1)?.resources;
  },

  /** Returns, for each shake after a throttled one, if it waited as asked. Browsers blur their clocks a little. */
  rested: () => probe.shakes.flatMap(({ sentAt }, at) => {
    const { outcome, answeredAt, retry_after_ms: rest } = probe.shakes[at - 1] ?? {};
    return outcome === 'throttled' ? [answeredAt + rest - 5 <= sentAt] : [];
  }),

  /** Returns the elements that lack a name, and those with news outside a live region. */
  inaccessible() {
    const all = (selector) => [...document.querySelectorAll(selector)];
    const unnamed = all('h1, h2, button, img, video').filter((one) => !(one.textContent.trim() || one.alt || one.ariaLabel));
    const silent = all('#status, #amount, #credit').filter((one) => !one.closest('[role=status]'));
    return [...unnamed, ...all('iframe').filter((one) => !one.title), ...silent].map((one) => one.outerHTML);
  },
};

addEventListener('message', ({ data }) => (probe.sponsorHas ??= data.has));

const realFetch = fetch;
if (self === top) globalThis.fetch = async (path, request) => {
  if (path.endsWith('manifest') && probe.manifests++ < REFUSALS) return new Response('', { status: 503 });
  if (path.endsWith('packets')) {
    if (probe.lists++ < REFUSALS) return new Response('', { status: 503 });
    probe.wasToldOfList ??= document.getElementById('none').textContent.startsWith('暂时');
  }
  if (!path.endsWith('shake')) return realFetch(path, request);
  const shake = { ...JSON.parse(request.body), sentAt: performance.now() };
  probe.shakes.push(shake);
  const answer = await realFetch(path, request);
  Object.assign(shake, await answer.clone().json(), { answeredAt: performance.now() });
  if (!probe.isBusy) return answer;
  Object.assign(shake, { outcome: 'throttled', retry_after_ms: 1000 }); // For so long a level is believed.
  return Response.json({ outcome: 'nothing' }, { headers: { 'hongbao-level': 256 } });
};
