// The selection, a range of one series, stored or not: its stored and missing spans, a fetch, downloads and code.
import { fetchBars, fetchRecords, get } from "../api.js";
import { CodePanel } from "../code.js";
import { attempt, byId, element, field, fillTable, notify, onSubmit } from "../dom.js";
import { offerDownload } from "../downloads.js";
import { isoOf, parseInstant, present, SECOND } from "../instant.js";
import { choiceOf, edgesOf, isBars, optionOf, options, stateOf } from "../kinds.js";
import { parameter, remember } from "../location.js";
import { whole } from "../numbers.js";
import { dayOf, iso, now } from "../time.js";

const DAY = 86_400;
let requests = 0;
/** @type {CodePanel} */
let code;

/** Returns a time as short as it can be typed. @param {string} time in ISO 8601 */
const typed = (time) => time.replace("T", " ").replace(/(\.000)?Z$/, "").replace(/(?<=:\d\d):00$/, "").replace(/ 00:00$/, "");

/** @param {boolean} mayFetch @param {() => Promise<void>} onFetched */
export function showRange(mayFetch, onFetched) {
  code = new CodePanel(byId("range-code"));
  field("range-kind").append(...options());
  const from = typed(parameter("from")) || dayOf(now() - 7 * DAY);
  fill(parameter("ticker"), parameter("kind") || "1h", from, typed(parameter("to")) || dayOf(now() + DAY));
  byId("range-fetch").hidden = !mayFetch;
  byId("range").addEventListener("input", drawLinks);
  byId("range").addEventListener("change", onChosen);
  onSubmit("range", async () => {
    if (mayFetch) await fetchRange();
    await Promise.all([drawSpans(), drawCode(), onFetched()]);
  });
  for (const id of ["range-csv", "range-parquet"]) offerDownload(id);
  drawLinks();
  attempt("spans", drawCode);
}

/** @param {StoredSeries} series @param {number} start @param {number} end */
export function chooseRange(series, start, end) {
  fill(series.ticker, choiceOf(series), typed(iso(start)), typed(iso(end)));
  drawLinks();
  onChosen();
}

/** @param {string} ticker @param {string} choice @param {string} from @param {string} to */
function fill(ticker, choice, from, to) {
  const kinds = byId("range-kind");
  if (![...kinds.querySelectorAll("option")].some(({ value }) => value === choice)) kinds.append(optionOf(choice));
  field("range-ticker").value = ticker;
  field("range-kind").value = choice;
  field("range-from").value = from;
  field("range-to").value = to;
}

function onChosen() {
  const [ticker, kind, from, to] = ["ticker", "kind", "from", "to"].map((name) => field(`range-${name}`).value.trim());
  remember({ ticker: ticker.toUpperCase(), kind, from, to });
  const wrong = [from, to].find((text) => text && !parseInstant(text));
  notify("times", wrong ? `Expected a time such as 2024-03-01 or 2024-03-01 12:30, got “${wrong}”.` : "");
  attempt("spans", async () => void (await Promise.all([drawSpans(), drawCode()])));
}

/** Returns the form as parameters of the API, once it is filled in. @returns {Record<string, string> | undefined} */
function query() {
  const ticker = field("range-ticker").value.trim().toUpperCase();
  const choice = field("range-kind").value;
  const start = parseInstant(field("range-from").value);
  const end = parseInstant(field("range-to").value);
  if (!ticker || !start || !end) return undefined;
  const latest = (present() / SECOND) * SECOND;
  return { ticker, start: isoOf(start), end: isoOf(end < latest ? end : latest), [isBars(choice) ? "period" : "kind"]: choice };
}

/** While the two times are changed one after the other, the range can be reversed. */
function validQuery() {
  const chosen = query();
  return chosen && Date.parse(chosen.start) < Date.parse(chosen.end) ? chosen : undefined;
}

const drawCode = () => code.show(validQuery());

function drawLinks() {
  const chosen = query();
  byId("range-downloads").hidden = !chosen;
  if (!chosen) return;
  const { kind, ...span } = chosen;
  const path = kind ? { tick: "ticks", book: "book-updates" }[kind] ?? "records" : "history";
  const parameters = { history: { ...span, fetch: "false" }, records: chosen }[path] ?? span;
  for (const format of ["csv", "parquet"]) {
    byId(`range-${format}`).setAttribute("href", `/api/${path}?${new URLSearchParams({ ...parameters, format })}`);
  }
}

/** Reads the spans again, unless a market is being typed. */
export async function refreshSpans() {
  if (document.activeElement !== byId("range-ticker")) await drawSpans();
}

async function drawSpans() {
  const chosen = validQuery();
  const request = ++requests;
  /** @type {Spans | undefined} */
  let found;
  try {
    if (chosen) found = await get("spans", { ...chosen, grades: "true" });
  } finally {
    if (request === requests) fillSpans(found, chosen);
  }
}

/** @param {Spans | undefined} found @param {Record<string, string> | undefined} chosen */
function fillSpans(found, chosen) {
  byId("spans").hidden = !found;
  if (!found || !chosen) return;
  const rows = found.spans.map((span) => [
    ...edgesOf(chosen.ticker, chosen.period ?? chosen.kind, span),
    element("span", { class: "key" }, element("i", { class: span.state }), stateOf(span)),
    span.sources.join(", ") || span.reason || "–",
    span.grade_text || "–",
  ]);
  if (found.count > rows.length) rows.unshift([`Narrow the range to see ${whole(found.count - rows.length)} earlier spans`]);
  fillTable("span-list", rows, "");
}

async function fetchRange() {
  const chosen = query();
  if (!chosen) return;
  byId("range-busy").hidden = false;
  field("range-fetch").disabled = true;
  try {
    notify("partial", await (chosen.period ? fetchBars(chosen, () => {}) : fetchRecords(chosen)));
  } finally {
    byId("range-busy").hidden = true;
    field("range-fetch").disabled = false;
  }
}
