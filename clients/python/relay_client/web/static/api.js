// The HTTP and WebSocket API.

export const OFFLINE = "The web server is not answering. Retrying…";
const SILENCE_MS = 10_000;

/** @param {string} method @param {string} path @param {object} [body] */
export async function send(method, path, body) {
  const options = { method, body: JSON.stringify(body), headers: { "Content-Type": "application/json" } };
  const response = await fetch(`/api/${path}`, options).catch(() => Promise.reject(new Error(OFFLINE)));
  // The session has ended; the reloaded page asks for a login.
  if (response.status === 401) location.reload();
  if (!response.ok) throw new Error((await response.json().catch(() => ({ message: OFFLINE }))).message);
  return response;
}

/**
 * @typedef {{history: Bars, repaired: TimeRange[], symbols: {rows: Market[]}, triggers: Trigger[], firings: Firing[],
 *   statistics: {generated_at: string, rows: Statistics[]}, system: SystemReport, session: Session,
 *   ticks: {rows: Tick[]}, events: UserEvent[], inventory: Inventory, recordings: Recording[], spans: Spans,
 *   records: {missing: TimeRange[], rows: ContractRow[]}, fetches: PendingFetch[], "system-history": SystemPoint[],
 *   moment: Moment, code: Snippets, "book-code": Snippets, verdicts: {days: DayVerdict[], differences: Difference[]},
 *   across: {rows: AssetRow[], notices: string[]}, "funding-spreads": {rows: FundingSpread[], warning: string},
 *   overview: {rows: MarketRow[], warning: string},
 *   "across-code": Snippets, "funding-spreads-code": Snippets, "depth-map": DepthColumn[],
 *   simulated: {stored: boolean, live: boolean},
 *   "book-samples": {rows: Record<string, string | boolean | null>[]}}} Answers
 */

/** @template {keyof Answers} P @param {P} path @param {Record<string, string>} query @returns {Promise<Answers[P]>} */
export const get = async (path, query = {}) => (await send("GET", `${path}?${new URLSearchParams(query)}`)).json();

/** Fetches records of a data kind; returns why some are still missing, or empty text. @param {object} query @returns {Promise<string>} */
export const fetchRecords = async (query) => (await (await send("POST", "fetch-records", query)).json()).warning;

/**
 * Fetches bars from the exchange; returns why some are still missing, or empty text.
 * @param {object} query @param {(share: number) => void} onProgress @returns {Promise<string>}
 */
export async function fetchBars(query, onProgress) {
  const body = /** @type {ReadableStream} */ ((await send("POST", "fetch", query)).body);
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const { value, done } = await reader.read();
    if (done) throw new Error(OFFLINE);
    const lines = (rest + value).split("\n");
    rest = lines.pop() ?? "";
    for (const message of lines.map((line) => JSON.parse(line))) {
      if (message.error) throw new Error(message.error.message);
      if (message.done) return message.done.warning;
      onProgress(message.progress);
    }
  }
}

/**
 * Subscribes, and reconnects after a close or missed heartbeats.
 * @param {string[]} topics @param {(updates: Update[]) => void} onUpdates @param {() => void} onDisconnect
 * @param {AbortSignal} [signal] ends the subscription
 */
export function subscribe(topics, onUpdates, onDisconnect, signal) {
  if (signal?.aborted) return;
  const query = new URLSearchParams(topics.map((topic) => ["topic", topic]));
  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/api/stream?${query}`);
  let silence = setTimeout(reconnect, SILENCE_MS);
  signal?.addEventListener("abort", close);
  socket.onclose = reconnect;
  socket.onmessage = (event) => {
    clearTimeout(silence);
    silence = setTimeout(reconnect, SILENCE_MS);
    onUpdates(JSON.parse(event.data));
  };

  function close() {
    clearTimeout(silence);
    signal?.removeEventListener("abort", close);
    socket.onclose = socket.onmessage = null;
    socket.close();
  }

  function reconnect() {
    close();
    onDisconnect();
    setTimeout(() => subscribe(topics, onUpdates, onDisconnect, signal), 1000 + Math.random() * 2000);
  }
}
