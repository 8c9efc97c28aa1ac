// The markets view: live, or at a stored time.
import { get } from "./api.js";
import { Chart } from "./markets/chart.js";
import { offerCode } from "./markets/chart-code.js";
import { Cursor } from "./markets/cursor.js";
import { attempt, byId, field, link, notify, oncePerFrame, onSubmit, patch, poll } from "./dom.js";
import { offerDownload } from "./downloads.js";
import { showFeed } from "./markets/feed.js";
import { mayUse, showFinder } from "./markets/finder.js";
import { onFirings } from "./firings.js";
import { HeatMap } from "./markets/heat.js";
import { isoOf, localOf, MILLISECOND, parseInstant, present, SECOND, secondsOf } from "./instant.js";
import { LATER_BARS, Loader } from "./markets/loader.js";
import { parameter, remember, urlWith, withPreferences } from "./location.js";
import { MidPrices } from "./markets/mid.js";
import { lastPrice } from "./markets/moment.js";
import { Pane } from "./markets/panes.js";
import { Player } from "./markets/player.js";
import { Series } from "./markets/series.js";
import { drawStrip } from "./markets/strip.js";
import { zone } from "./time.js";

const PERIODS = ["1s", "5s", "15s", "1m", "5m", "15m", "1h", "4h", "1d", "1w"];
/** @type {Record<string, number>} */
const UNIT_SECONDS = { "": 1, s: 1, m: 60, h: 3600, d: 86_400, w: 604_800 };
/** @type {Record<string, string>} */
const USUAL_QUOTES = {
  KRAKEN: "USD",
  COINBASE: "USD",
  DERIBIT: "USD:BTC",
  HYPERLIQUID: "USDC:USDC",
  KRAKENFUTURES: "USD:USD",
};
const PRELOAD_BARS = 20;

/** @type {Chart} */
export let chart;
/** @type {HeatMap} */
export let heat;
/** At a stored time. @type {Player | undefined} */
export let player;

/** @param {Session} session */
export function show(session) {
  const { exchanges, roles, tickers } = session;
  const usual = exchanges.map((name) => `BTC/${USUAL_QUOTES[name] ?? "USDT"}.${name}`);
  const own = [...usual, ...tickers].find((one) => !one.includes("*") && mayUse(tickers, one));
  const ticker = parameter("ticker").trim().toUpperCase().replace(/^(\w+):([^/]+\/[^.]+)$/, "$2.$1") || (own ?? usual[0]);
  const period = periodSeconds(parameter("period") || "1m");
  if (!period) notify("period", `Expected a period such as 1s, 5m or 1d, got “${parameter("period")}”. The chart shows 1m.`);
  const at = addressedTime();
  const series = new Series(period || 60);
  const loader = new Loader(ticker, series, at ? secondsOf(at) + LATER_BARS * series.period : Infinity, draw);
  const strip = () => series.buckets.length && drawStrip(chart, (run) => attempt("fetch", () => loader.fetch(run.from, run.to)));
  const inNextFrame = oncePerFrame();
  let hasFeed = false;
  showControls(series, at);
  chart = new Chart(series);
  heat = new HeatMap(chart, ticker);
  const cursor = at ? new Cursor(chart) : undefined;

  function draw() {
    const { buckets, period } = series;
    if (!buckets.length) return;
    chart.draw();
    cursor?.onBars();
    requestAnimationFrame(strip);
    byId("placeholder").hidden = buckets.some(({ bar, time }) => bar || chart.mids.has(time));
    byId("mid-key").hidden = !chart.line.data().length;
    const empty = buckets.every((bucket) => bucket.fetched)
      ? "Nothing was traded in this range."
      : `The ${series.isOfTrades ? "trades" : "bars"} of this range are missing. Click the strip below to fetch them.`;
    byId("placeholder").textContent = loader.isReady || !field("auto").checked ? empty : "Fetching bars from the exchange…";
    const loaded = loader.query(buckets[0].time, buckets[0].time + buckets.length * period);
    for (const format of ["csv", "parquet"]) {
      byId(format).setAttribute("href", `/api/history?${new URLSearchParams({ ...loaded, format, fetch: "false" })}`);
    }
    // A browser cannot read why a WebSocket was refused, so the first read has to validate the ticker.
    if (!at && !hasFeed && roles.includes("subscribe")) showFeed(ticker, period, onBar, () => loader.invalidate());
    hasFeed = true;
  }

  /** @param {Bar} bar */
  function onBar(bar) {
    series.addLive(bar);
    inNextFrame(draw);
  }

  document.title = `${ticker} · Market Relay`;
  byId("ticker").textContent = ticker;
  remember({ ticker });
  for (const id of ["csv", "parquet"]) offerDownload(id);
  if (!roles.includes("submit")) field("auto").checked = !(field("auto").disabled = true);
  for (const id of ["feed", "book", "trades"]) byId(id).hidden = !at && !roles.includes("subscribe");
  if (at && cursor) {
    showPast(ticker, at, loader, cursor);
    const mids = new MidPrices(chart, ticker, draw);
    poll("mids", 0.5, () => mids.refresh());
  }
  chart.onChoose = (time) => goTo(BigInt(time + series.period) * SECOND - MILLISECOND);
  // Traders click a live chart without meaning to leave it.
  chart.api[at ? "subscribeClick" : "subscribeDblClick"](({ time }) => time && chart.onChoose(Number(time)));
  offerCode(chart, ticker, () => player?.at);
  showFinder(ticker, session, !at);
  withPreferences(strip);
  chart.onHide = strip;
  chart.scale.subscribeSizeChange(strip);
  // By the next frame, the cursor has brought its time into view.
  chart.scale.subscribeVisibleLogicalRangeChange(() => requestAnimationFrame(() => {
    const view = chart.scale.getVisibleLogicalRange();
    strip();
    if (view && view.from < PRELOAD_BARS) loader.loadOlder();
    if (view && view.to > series.buckets.length - PRELOAD_BARS) loader.loadNewer();
  }));
  poll("bars", 1, () => loader.refresh().catch((error) => {
    byId("placeholder").textContent = "The bars could not be loaded.";
    if (!at && !hasFeed) byId("feed").textContent = "No feed";
    throw error;
  }));
  // The read of the bars reports a failure that both have.
  poll("label", 10, () => showLabel(session.label, ticker, !at).catch(() => {}));
  poll("depth", 2, () => heat.refresh(field("heat").checked && !field("heat").disabled));
  if (ticker.includes(":")) showPanes(ticker);
  if (!roles.includes("triggers")) return;
  onFirings((firings) => {
    chart.firings = firings.filter((firing) => firing.ticker === ticker);
    chart.draw();
  });
  if (at) return;
  poll("alerts", 3, async () => {
    const levels = (await get("triggers")).flatMap((trigger) => trigger.levels);
    chart.showAlerts(levels.filter(([name]) => name === ticker).map(([, price]) => price));
  });
}

/** Says in the header whether the shown prices are invented. @param {string} label @param {string} ticker @param {boolean} isLive */
async function showLabel(label, ticker, isLive) {
  const { stored, live } = await get("simulated", { ticker });
  const imported = isLive ? "Imported history, simulated live prices" : "Imported data";
  const origin = stored ? "Simulated data" : imported;
  const own = label.startsWith("Simulated") ? "" : label;
  byId("label").textContent = live ? [own, origin].filter(Boolean).join(" · ") : label;
}

/** Returns the past time that the address names. */
function addressedTime() {
  // Bookmarks of earlier releases name the end of the chart.
  const text = parameter("at") || parameter("end");
  const time = parseInstant(text);
  if (time && time <= present()) return parameter("at") ? time : time - MILLISECOND;
  if (text && (parameter("at") || !time)) {
    notify("at", `Expected a past time such as 2024-03-01T12:00:00Z, got “${text.slice(0, 80)}”. The page shows the present.`);
  }
  return undefined;
}

/** @param {bigint} time */
function goTo(time) {
  if (player) player.jump(time);
  else location.assign(urlWith({ at: isoOf(time < present() ? time : present()), end: "" }));
}

/** @param {string} ticker @param {bigint} at @param {Loader} loader @param {Cursor} cursor */
function showPast(ticker, at, loader, cursor) {
  document.body.classList.add("past");
  byId("trades-title").textContent = "Trades";
  cursor.moveTo(secondsOf(at), undefined);
  player = new Player(ticker, at, (shown, moment) => {
    cursor.moveTo(secondsOf(shown), moment && lastPrice(moment));
    loader.reach(secondsOf(shown));
  });
  loader.onFetched = () => player?.reload();
}

/** @param {string} ticker of a contract */
function showPanes(ticker) {
  // A dated future has its expiry in its name, and pays no funding.
  const isDated = /:.*-\d/.test(ticker);
  chart.panes = [...(isDated ? [] : [new Pane(chart, ticker, "funding")]), new Pane(chart, ticker, "openinterest")];

  function arrange() {
    for (const pane of chart.panes) pane.close();
    const chosen = chart.panes.filter(({ name }) => field(name).checked);
    for (const pane of chosen) pane.open();
    byId("markets").style.setProperty("--panes", `${chosen.length}`);
    chart.draw();
  }

  for (const pane of chart.panes) {
    const box = field(pane.name);
    box.closest("label")?.removeAttribute("hidden");
    box.checked = parameter(pane.name) !== "false";
    box.onchange = () => {
      remember({ [pane.name]: box.checked ? "" : "false" });
      arrange();
    };
    poll(pane.name, 1, () => pane.refresh());
  }
  arrange();
}

/** Reads a period as the API does, or returns NaN. 1M would be a month. @param {string} text */
function periodSeconds(text) {
  const [, count, unit] = /^(\d{1,8})([smhdwSHDW]?)$/.exec(text) ?? ["", "NaN", ""];
  return Number(count) * UNIT_SECONDS[unit.toLowerCase()];
}

/** @param {Series} series @param {bigint | undefined} at */
function showControls({ period, isOfTrades }, at) {
  withPreferences(() => {
    patch(byId("periods"), PERIODS.map((name) => link(name, urlWith({ period: name }), periodSeconds(name) === period)));
    byId("latest").setAttribute("href", urlWith({ at: "", end: "", fetch: "", step: "", speed: "", ...(isOfTrades && { period: "" }) }));
    field("time").ariaLabel = `Time to show, in ${zone()}`;
  });
  field("time").value = at ? localOf(at) : "";
  field("time").onfocus = () => (field("time").placeholder = localOf(present()).slice(0, 19));
  onSubmit("go", async () => {
    const typed = field("time").value;
    const time = parseInstant(typed, true);
    if (!time || time > present()) throw new Error(`Expected a past time such as 2024-03-01 12:00:00.250, got “${typed}”.`);
    // While it has the focus, the field keeps what was typed, and takes the arrow keys.
    field("time").blur();
    goTo(time);
  });
  for (const id of ["log", "heat", "blind"]) {
    field(id).checked = !["", "false", "0"].includes(parameter(id));
    field(id).onchange = () => remember({ [id]: field(id).checked ? "true" : "" });
  }
  field("heat").disabled = period > 3600;
  field("auto").checked = parameter("fetch") !== "false" && !isOfTrades;
  // Looking at seconds must not download a day of trades.
  byId("auto-label").hidden = isOfTrades;
  field("auto").onchange = () => remember({ fetch: field("auto").checked ? "" : "false" });
}
