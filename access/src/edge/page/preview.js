// Stands in for a node in the preview of `plan show`. The first slot has just begun, and every shake wins a sample.
//
// Invariant: the preview makes no request and stores nothing, so it runs in a sandbox.

const SAMPLE_FEN = 88;
const SAMPLE_CODE = '7GNFD-88X6T-895M6';

/** @type {{ event: import('../../../js/hongbao.js').PublicEvent, sponsors: string[] }} */
const { event, sponsors } = JSON.parse(String(/** @type {HTMLElement} */ (document.getElementById('plan')).textContent));
const firstStart = Date.parse(event.slots[0].start_at);
/** @type {object[]} */
const packets = [];

const now = () => new Date(firstStart + performance.now());
const sponsor = () => sponsors[packets.length % sponsors.length];

/** @type {Record<string, () => object>} The answers by the last part of their paths. */
const ANSWERS = {
  event: () => event,
  shake: () => ({ outcome: 'packet', ticket: 'sample', sponsor: sponsor() }),
  open() {
    const packet = { packet_id: String(packets.length), amount_fen: SAMPLE_FEN };
    packets.unshift({ ...packet, sponsor: sponsor(), state: 'credited', opened_at: now() });
    return packet;
  },
  packets: () => ({ packets, more: false, support_code: SAMPLE_CODE }),
  visit: () => ({}),
  click: () => ({}),
  payout: () => ({ enabled: false, purses: [] }),
  manifest: () => ({ version: 0, files: [] }),
};

self.fetch = async (url) => {
  const answer = ANSWERS[String(url).replace(/.*\/|\?.*/g, '')]();
  return new Response(JSON.stringify(answer), { headers: { date: now().toUTCString() } });
};
Object.defineProperty(self, 'localStorage', { value: { getItem: () => '{"token":"sample"}', setItem() {} } });
Object.defineProperty(self, 'caches', { value: undefined });
Object.defineProperty(navigator, 'serviceWorker', { value: undefined });

export {};
