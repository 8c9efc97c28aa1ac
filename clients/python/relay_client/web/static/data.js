// The data view: a calendar of what is stored, and the recordings.
import { download, fetchBars, get, send } from "./api.js";
import { attempt, byId, element, field, fillFigures, fillTable, link, notify, onSubmit, poll, toned } from "./dom.js";
import { parameter, remember, urlWith } from "./location.js";
import { bytes, periodName, whole } from "./numbers.js";
import { iso, now, seconds } from "./time.js";

const DAY = 86_400;
const HOLE_STATES = { fetching: "being fetched", waiting: "waiting for a source", lost: "lost for good" };
/** @param {number} time */
const dayOf = (time) => iso(time).slice(0, 10);
/** @param {StoredSeries} series */
const kindOf = ({ kind, period_seconds }) => (period_seconds ? `${periodName(period_seconds)} bars` : kind);
/** The end is exclusive, so one at midnight belongs to the day before. @param {StoredSeries} series */
const daysOf = ({ start, end }) => [...new Set([start.slice(0, 10), dayOf(Math.max(seconds(start), seconds(end) - 0.001))])].join(" to ");

/** @type {StoredSeries | undefined} */
let chosen;

/** @param {Session} session */
export function show({ roles }) {
  field("data-tickers").value = parameter("tickers");
  field("data-day").value = parameter("day") || dayOf(now());
  onSubmit("data-filter", async () => {
    remember({ tickers: field("data-tickers").value.trim(), day: field("data-day").value });
    await drawCalendar();
  });
  byId("range").addEventListener("input", drawLinks);
  byId("range-fetch").hidden = !roles.includes("submit");
  onSubmit("range", fetchRange);
  for (const anchor of [byId("range-csv"), byId("range-parquet")]) {
    anchor.onclick = (event) => {
      event.preventDefault();
      attempt("range", async () => notify("partial", await download(anchor.getAttribute("href") ?? "")));
    };
  }
  poll("inventory", 15, drawCalendar);
  byId("recordings").hidden = !roles.includes("admin");
  if (!roles.includes("admin")) return;
  onSubmit("record", async () => {
    const [name, what] = [field("record-name").value.trim().toUpperCase(), field("record-kind").value];
    await send("POST", "recordings", /^\d/.test(what) ? { name, bars: [what] } : { name, kinds: [what] });
    await drawRecordings();
  });
  poll("recordings", 5, drawRecordings);
}

async function drawCalendar() {
  const text = parameter("tickers").toUpperCase();
  const tickers = text.includes("*") ? text : `*${text}${text && "*"}`;
  const calendar = await get("inventory", { tickers, last_day: parameter("day") || dayOf(now()) });
  const first = seconds(calendar.first_day);
  fillFigures("data-totals", { Series: whole(calendar.count), Rows: whole(calendar.rows), Size: bytes(calendar.size_bytes) });
  byId("data-days").textContent = `${calendar.first_day} to ${parameter("day") || dayOf(now())} (UTC)`;
  const rows = calendar.series.map((series) => [
    link(series.ticker, urlWith({ ticker: series.ticker }, "/markets")),
    kindOf(series),
    daysOf(series),
    whole(series.rows),
    element("div", { class: "days" }, ...series.days.map((share, at) => dayCell(series, first + at * DAY, share))),
  ]);
  if (calendar.count > rows.length) rows.push([`Filter to see ${calendar.count - rows.length} more`]);
  fillTable("inventory", rows, text ? `Nothing is stored for “${text}”.` : "Nothing is stored yet.");
}

/** @param {StoredSeries} series @param {number} day @param {number} share */
function dayCell(series, day, share) {
  const title = `${series.ticker} ${kindOf(series)}, ${dayOf(day)}: ${Math.floor(share * 1000) / 10}% complete`;
  const state = share === 1 ? "stored" : share ? "provisional" : "none";
  const cell = element("button", { class: state, title, "aria-label": title });
  cell.onclick = () => {
    chosen = series;
    field("range-from").value = field("range-to").value = dayOf(day);
    byId("range-title").textContent = `${series.ticker}, ${kindOf(series)}`;
    byId("range").hidden = false;
    field("range-fetch").disabled = !series.period_seconds && series.kind !== "tick";
    drawLinks();
    field("range-from").focus();
  };
  return cell;
}

/** @param {StoredSeries} series */
function rangeOf({ ticker }) {
  const end = Math.min(seconds(field("range-to").value) + DAY, now());
  return { ticker, start: iso(seconds(field("range-from").value)), end: iso(end) };
}

function drawLinks() {
  if (!chosen || !field("range-from").value || !field("range-to").value) return;
  const { kind, period_seconds } = chosen;
  const path = period_seconds ? "history" : { tick: "ticks", book: "book-updates" }[kind] ?? "records";
  const more = new URLSearchParams(period_seconds ? { period: `${period_seconds}s`, fetch: "false" } : path === "records" ? { kind } : {});
  for (const format of ["csv", "parquet"]) {
    const query = new URLSearchParams({ ...rangeOf(chosen), ...Object.fromEntries(more), format });
    byId(`range-${format}`).setAttribute("href", `/api/${path}?${query}`);
  }
}

async function fetchRange() {
  if (!chosen) return;
  const [range, period] = [rangeOf(chosen), chosen.period_seconds];
  byId("range-busy").hidden = !(field("range-fetch").disabled = true);
  try {
    const ticks = async () => (await (await send("POST", "fetch-ticks", range)).json()).warning;
    notify("partial", await (period ? fetchBars({ ...range, period: `${period}s` }, () => {}) : ticks()));
    await drawCalendar();
  } finally {
    byId("range-busy").hidden = !(field("range-fetch").disabled = false);
  }
}

async function drawRecordings() {
  const recordings = await get("recordings");
  const rows = recordings.map(({ name, kinds, periods, markets, problems, hole_summary }) => {
    const stop = element("button", { "aria-label": `Stop ${name}` }, "Stop");
    stop.onclick = () => attempt("record", () => send("DELETE", `recordings?${new URLSearchParams({ name })}`).then(drawRecordings));
    const data = [...kinds, ...periods.map((period) => `${periodName(period)} bars`)].join(", ");
    return [name, data, whole(markets), hole_summary, toned(problems[0] ?? "no problems", !problems.length), stop];
  });
  fillTable("recording-list", rows, "Nothing is recorded without a subscriber.");
  const holes = recordings.flatMap((recording) => recording.holes);
  byId("holes").hidden = !holes.length;
  fillTable("hole-list", holes.map(holeRow), "");
}

/** @param {Hole} hole */
function holeRow({ ticker, kind, period_seconds, start, end, state, expected, reason }) {
  const shown = (/** @type {string} */ time) => time.slice(0, 19).replace("T", " ");
  const words = expected ? `${HOLE_STATES[state]} until ${shown(expected)}` : HOLE_STATES[state];
  return [ticker, period_seconds ? `${periodName(period_seconds)} bars` : kind, shown(start), shown(end), words, reason];
}
