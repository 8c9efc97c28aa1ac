// A range of one series, stored or not: its spans and holes, a fetch, and downloads.
import { fetchBars, fetchRecords, get } from "./api.js";
import { attempt, byId, element, field, fillTable, notify, onSubmit } from "./dom.js";
import { offerDownload } from "./downloads.js";
import { choiceOf, edgesOf, isBars, optionOf, options, stateOf } from "./kinds.js";
import { parameter } from "./location.js";
import { whole } from "./numbers.js";
import { dayOf, iso, now, seconds } from "./time.js";

const DAY = 86_400;
let requests = 0;

/** @param {boolean} mayFetch @param {() => Promise<void>} onFetched */
export function showRange(mayFetch, onFetched) {
  field("range-ticker").value = parameter("ticker");
  field("range-kind").append(...options());
  field("range-kind").value = "1h";
  field("range-from").value = dayOf(now() - 7 * DAY);
  field("range-to").value = dayOf(now());
  byId("range-fetch").hidden = !mayFetch;
  byId("range").addEventListener("input", drawLinks);
  byId("range").addEventListener("change", () => attempt("spans", drawSpans));
  onSubmit("range", async () => {
    if (mayFetch) await fetchRange();
    await Promise.all([drawSpans(), onFetched()]);
  });
  for (const id of ["range-csv", "range-parquet"]) offerDownload(id);
  drawLinks();
}

/** @param {StoredSeries} series @param {string} first @param {string} last */
export function chooseRange(series, first, last) {
  const choice = choiceOf(series);
  const kinds = byId("range-kind");
  if (![...kinds.querySelectorAll("option")].some(({ value }) => value === choice)) kinds.append(optionOf(choice));
  field("range-ticker").value = series.ticker;
  field("range-kind").value = choice;
  field("range-from").value = first;
  field("range-to").value = last;
  drawLinks();
  attempt("spans", drawSpans);
}

/** Returns the form as parameters of the API, once it is filled in. @returns {Record<string, string> | undefined} */
function query() {
  const ticker = field("range-ticker").value.trim().toUpperCase();
  const choice = field("range-kind").value;
  const start = seconds(field("range-from").value);
  const end = Math.min(seconds(field("range-to").value) + DAY, Math.floor(now()));
  if (!ticker || Number.isNaN(start + end)) return undefined;
  return { ticker, start: iso(start), end: iso(end), [isBars(choice) ? "period" : "kind"]: choice };
}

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
  const chosen = query();
  const request = ++requests;
  // While a year is being typed, it passes through 0002 and 0020.
  const isValid = chosen && "1990" < chosen.start && chosen.start < chosen.end;
  /** @type {Spans | undefined} */
  let found;
  try {
    if (isValid) found = await get("spans", chosen);
  } finally {
    if (request === requests) fillSpans(found);
  }
}

/** @param {Spans | undefined} found */
function fillSpans(found) {
  byId("spans").hidden = !found;
  if (!found) return;
  const rows = found.spans.map((span) => [
    ...edgesOf(span),
    element("span", { class: "key" }, element("i", { class: span.state }), stateOf(span)),
    span.sources.join(", ") || span.reason || "–",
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
