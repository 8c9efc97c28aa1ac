// The markets view.
import { get } from "./api.js";
import { Chart } from "./chart.js";
import { attempt, byId, field, link, onSubmit, patch, poll } from "./dom.js";
import { showFeed } from "./feed.js";
import { showFinder } from "./finder.js";
import { Loader } from "./loader.js";
import { parameter, remember, urlWith, withPreferences } from "./location.js";
import { Series } from "./series.js";
import { drawStrip } from "./strip.js";
import { iso, now, seconds } from "./time.js";

const PERIODS = new Map(Object.entries({ "1m": 60, "5m": 300, "15m": 900, "1h": 3600, "4h": 14400, "1d": 86400, "1w": 604800 }));
const PRELOAD_BARS = 20;

/** @type {Chart} */
export let chart;

/** @param {Session} session */
export function show({ exchanges }) {
  const ticker = parameter("ticker").trim().toUpperCase() || `BTC/${exchanges[0] === "BINANCE" ? "USDT" : "USD"}.${exchanges[0]}`;
  const custom = /^[1-9]\d{0,5}s$/.test(parameter("period")) ? parseInt(parameter("period")) : 60;
  const series = new Series(PERIODS.get(parameter("period")) ?? Math.max(custom, 60));
  const end = seconds(parameter("end")) < now() ? seconds(parameter("end")) : Infinity;
  const loader = new Loader(ticker, series, end, draw);
  const strip = () => drawStrip(chart, (run) => attempt("fetch", () => loader.fetch(run.from, run.to)));
  let hasFeed = false;
  chart = new Chart(series);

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
    if (!hasFeed) showFeed(ticker, period, onBar, () => loader.invalidate());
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
  showControls(series.period, end);
  showFinder(ticker, exchanges);
  withPreferences(strip);
  chart.scale.subscribeSizeChange(strip);
  chart.scale.subscribeVisibleLogicalRangeChange((view) => {
    requestAnimationFrame(strip);
    if (view && view.from < PRELOAD_BARS) loader.loadOlder();
  });
  poll("bars", 1, () => loader.refresh().catch((error) => {
    byId("placeholder").textContent = "The bars could not be loaded.";
    throw error;
  }));
  poll("firings", 3, async () => {
    chart.firings = await get("firings", { ticker });
    chart.draw();
  });
}

/** @param {number} period @param {number} end */
function showControls(period, end) {
  withPreferences(() => {
    patch(byId("periods"), [...PERIODS].map(([name, length]) => link(name, urlWith({ period: name }), length === period)));
    byId("latest").setAttribute("href", urlWith({ end: "" }));
  });
  byId("latest").hidden = end === Infinity;
  field("date").value = iso(Math.min(end - 1, now())).slice(0, 10);
  onSubmit("go", async () => location.assign(urlWith({ end: iso(seconds(field("date").value) + 86_400) })));
  field("auto").checked = parameter("fetch") !== "false";
  field("auto").onchange = () => remember({ fetch: field("auto").checked ? "" : "false" });
}
