// The markets view.
import { get } from "./api.js";
import { Chart } from "./chart.js";
import { attempt, byId, field, link, notify, onSubmit, patch, poll } from "./dom.js";
import { offerDownload } from "./downloads.js";
import { showFeed } from "./feed.js";
import { mayUse, showFinder } from "./finder.js";
import { onFirings } from "./firings.js";
import { HeatMap } from "./heat.js";
import { Loader } from "./loader.js";
import { parameter, remember, urlWith, withPreferences } from "./location.js";
import { Pane } from "./panes.js";
import { Series } from "./series.js";
import { drawStrip } from "./strip.js";
import { iso, now, seconds } from "./time.js";

const PERIODS = ["1m", "5m", "15m", "1h", "4h", "1d", "1w"];
/** @type {Record<string, number>} */
const UNIT_SECONDS = { "": 1, s: 1, m: 60, h: 3600, d: 86_400, w: 604_800 };
/** @type {Record<string, string>} */
const USUAL_QUOTES = { KRAKEN: "USD", COINBASE: "USD", DERIBIT: "USD:BTC", HYPERLIQUID: "USDC:USDC" };
const PRELOAD_BARS = 20;

/** @type {Chart} */
export let chart;
/** @type {HeatMap} */
export let heat;

/** @param {Session} session */
export function show(session) {
  const { exchanges, roles, tickers } = session;
  const usual = exchanges.map((name) => `BTC/${USUAL_QUOTES[name] ?? "USDT"}.${name}`);
  const own = [...usual, ...tickers].find((one) => !one.includes("*") && mayUse(tickers, one));
  const ticker = parameter("ticker").trim().toUpperCase().replace(/^(\w+):([^/]+\/[^.]+)$/, "$2.$1") || (own ?? usual[0]);
  const period = periodSeconds(parameter("period") || "1m");
  if (!(period >= 60)) notify("period", `Expected a period such as 1m, 4h or 1d, got “${parameter("period")}”. The chart shows 1m.`);
  if (parameter("end") && Number.isNaN(seconds(parameter("end")))) {
    notify("end", `Expected an end such as 2024-03-01, got “${parameter("end")}”. The chart shows the newest bars.`);
  }
  const series = new Series(Math.max(60, period || 0));
  const end = seconds(parameter("end")) < now() ? seconds(parameter("end")) : Infinity;
  const loader = new Loader(ticker, series, end, draw);
  const strip = () => drawStrip(chart, (run) => attempt("fetch", () => loader.fetch(run.from, run.to)));
  let hasFeed = false;
  showControls(series.period, end);
  chart = new Chart(series);
  heat = new HeatMap(chart, ticker);

  function draw() {
    const { buckets, period } = series;
    if (!buckets.length) return;
    chart.draw();
    requestAnimationFrame(strip);
    byId("placeholder").hidden = buckets.some((bucket) => bucket.bar);
    const empty = buckets.every((bucket) => bucket.fetched)
      ? "Nothing was traded in this range."
      : "No bars are stored here. Click the strip below to fetch them.";
    byId("placeholder").textContent = loader.isReady ? empty : "Fetching bars from the exchange…";
    const loaded = loader.query(buckets[0].time, buckets[0].time + buckets.length * period);
    for (const format of ["csv", "parquet"]) {
      byId(format).setAttribute("href", `/api/history?${new URLSearchParams({ ...loaded, format, fetch: "false" })}`);
    }
    // A browser cannot read why a WebSocket was refused, so the first read has to validate the ticker.
    if (!hasFeed && roles.includes("subscribe")) showFeed(ticker, period, onBar, () => loader.invalidate());
    hasFeed = true;
  }

  /** @param {Bar} bar */
  function onBar(bar) {
    if (end < Infinity) return;
    series.addLive(bar);
    draw();
  }

  document.title = `${ticker} · Market Relay`;
  byId("ticker").textContent = ticker;
  remember({ ticker });
  for (const id of ["csv", "parquet"]) offerDownload(id);
  if (!roles.includes("submit")) field("auto").checked = !(field("auto").disabled = true);
  for (const id of ["feed", "book", "trades"]) byId(id).hidden = !roles.includes("subscribe");
  showFinder(ticker, session);
  withPreferences(strip);
  chart.scale.subscribeSizeChange(strip);
  chart.scale.subscribeVisibleLogicalRangeChange((view) => {
    requestAnimationFrame(strip);
    if (view && view.from < PRELOAD_BARS) loader.loadOlder();
  });
  poll("bars", 1, () => loader.refresh().catch((error) => {
    byId("placeholder").textContent = "The bars could not be loaded.";
    if (!hasFeed) byId("feed").textContent = "No feed";
    throw error;
  }));
  poll("depth", 2, () => heat.refresh(field("heat").checked && !field("heat").disabled));
  if (ticker.includes(":")) showPanes(ticker);
  if (!roles.includes("triggers")) return;
  onFirings((firings) => {
    chart.firings = firings.filter((firing) => firing.ticker === ticker);
    chart.draw();
  });
  poll("alerts", 3, async () => {
    const levels = (await get("triggers")).flatMap((trigger) => trigger.levels);
    chart.showAlerts(levels.filter(([name]) => name === ticker).map(([, price]) => price));
  });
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

/** @param {number} period @param {number} end */
function showControls(period, end) {
  withPreferences(() => {
    patch(byId("periods"), PERIODS.map((name) => link(name, urlWith({ period: name }), periodSeconds(name) === period)));
    byId("latest").setAttribute("href", urlWith({ end: "" }));
  });
  byId("latest").hidden = end === Infinity;
  field("date").value = iso(Math.min(end - 1, now())).slice(0, 10);
  onSubmit("go", async () => location.assign(urlWith({ end: iso(seconds(field("date").value) + 86_400) })));
  for (const id of ["log", "heat"]) {
    field(id).checked = !["", "false", "0"].includes(parameter(id));
    field(id).onchange = () => remember({ [id]: field(id).checked ? "true" : "" });
  }
  field("heat").disabled = period > 3600;
  field("auto").checked = parameter("fetch") !== "false";
  field("auto").onchange = () => remember({ fetch: field("auto").checked ? "" : "false" });
}
