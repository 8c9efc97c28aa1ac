// Draws a series as candles and volume. Floats position the candles; the line of values shows the exact strings.
import { byId, field } from "../dom.js";
import { withPreferences } from "../location.js";
import { amounts, grouped, prices } from "../numbers.js";
import { iso, local, now, seconds, zone } from "../time.js";
import * as charts from "../vendor/lightweight-charts.js";

const DAY = 86_400;
/** @param {number} time */
export const stamp = (time) => /** @type {charts.UTCTimestamp} */ (time);
/** @param {string} name */
export const color = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

/** Returns an opaque colour between two of the form #rrggbb. @param {string} one @param {string} other */
const halfway = (one, other) =>
  `rgb(${[1, 3, 5].map((at) => (parseInt(one.slice(at, at + 2), 16) + parseInt(other.slice(at, at + 2), 16)) >> 1)})`;

/** @param {(time: number, kind: charts.TickMarkType) => string} tickMarkFormatter @param {(time: number) => string} timeFormatter */
export function themeOptions(tickMarkFormatter, timeFormatter) {
  const line = color("line");
  return {
    layout: { background: { color: color("panel") }, textColor: color("muted"), panes: { separatorColor: line } },
    grid: { vertLines: { visible: false }, horzLines: { color: line } },
    rightPriceScale: { borderColor: line, minimumWidth: 70 },
    timeScale: { borderColor: line, tickMarkFormatter, tickMarkMaxCharacterLength: 11, allowBoldLabels: false },
    localization: { locale: "en-US", timeFormatter },
  };
}

/** @param {Bar} bar */
function describe({ open, high, low, close, volume, buy_volume }) {
  const values = Object.entries({ O: open, H: high, L: low, C: close }).map(([name, price]) => `${name} ${prices.text(price)}`);
  values.push(`V ${amounts.text(volume)}`);
  if (buy_volume) values.push(`bought ${amounts.text(buy_volume)}`);
  return values;
}

export class Chart {
  /** Start of the bar under the crosshair. @type {number | undefined} */
  #selected;
  /** Start of the bar that is described otherwise; by default the newest. @type {number | undefined} */
  #resting;
  #styledFor = "";
  /** The start of the first bar that is not shown, because it had not closed at the shown moment. */
  hiddenFrom = Infinity;
  /** Mid prices by the start of their bar. They are drawn while there is no candle. @type {Map<number, number>} */
  mids = new Map();
  /** Called with a time that the user has chosen. @type {(time: number) => void} */
  onChoose = () => {};
  /** Called after other bars have been hidden. */
  onHide = () => {};
  /** @type {Firing[]} */
  firings = [];
  /** @type {import("./panes.js").Pane[]} */
  panes = [];
  /** @type {Map<string, charts.IPriceLine>} */
  #alerts = new Map();

  /** @param {import("./series.js").Series} series */
  constructor(series) {
    this.series = series;
    this.api = charts.createChart(byId("chart"), { autoSize: true, timeScale: { timeVisible: true, secondsVisible: true, rightOffset: 4 } });
    this.scale = this.api.timeScale();
    this.candles = this.api.addSeries(charts.CandlestickSeries, { borderVisible: false });
    this.candles.priceScale().applyOptions({ scaleMargins: { top: 0.06, bottom: 0.22 } });
    this.line = this.api.addSeries(charts.LineSeries, { lineWidth: 2, lastValueVisible: false, priceLineVisible: false });
    const unlabelled = { priceScaleId: "", lastValueVisible: false, priceLineVisible: false };
    this.volume = this.api.addSeries(charts.HistogramSeries, unlabelled);
    this.buys = this.api.addSeries(charts.HistogramSeries, unlabelled);
    this.volume.priceScale().applyOptions({ scaleMargins: { top: 0.84, bottom: 0 } });
    this.markers = charts.createSeriesMarkers(this.candles);
    this.api.subscribeCrosshairMove(({ time }) => this.#select(/** @type {number | undefined} */ (time)));
    byId("chart").addEventListener("keydown", (event) => this.#onKey(event));
    withPreferences(() => this.#style());
  }

  /** Days and weeks begin at midnight UTC, so they keep their UTC date. @param {number} time */
  label(time) {
    const { period } = this.series;
    return period < DAY ? local(time).slice(0, period % 60 ? 19 : 16) : iso(time).slice(0, 10);
  }

  /** The series that converts between prices and heights. One without data cannot. */
  get priced() {
    return this.series.buckets.some(({ bar }) => bar) ? this.candles : this.line;
  }

  /** Returns where a time is. A candle stands in the middle of its period. @param {number} time */
  x(time) {
    const [first, second] = [0, 1].map((at) => this.scale.logicalToCoordinate(/** @type {charts.Logical} */ (at)) ?? 0);
    return first + (this.series.index(time) - 0.5) * (second - first);
  }

  /** @param {number} time the start of the bar to describe while none is selected */
  rest(time) {
    this.#resting = time;
    this.#select(this.#selected);
  }

  /** @param {number} time the shown moment; Infinity shows all bars */
  hideAfter(time) {
    // A click on a bar chooses its last millisecond, at which it counts as closed.
    const from = Number.isFinite(time) ? this.series.align(time + 0.0015) : time;
    if (from === this.hiddenFrom) return;
    this.hiddenFrom = from;
    this.draw();
    this.onHide();
  }

  draw() {
    const [up, down, muted, accent] = ["up", "down", "muted", "accent"].map(color);
    const panel = color("panel");
    const mixed = (/** @type {string} */ tone) => halfway(tone, panel);
    const points = this.series.buckets.map(({ time: start, bar }) => {
      const time = stamp(start);
      // A volume of zero keeps the time axis in place where there is no candle.
      if (!bar || start >= this.hiddenFrom) return { candle: { time }, volume: { time, value: 0, color: "transparent" } };
      const [open, high, low, close] = [bar.open, bar.high, bar.low, bar.close].map(Number);
      const tone = bar.incomplete ? muted : close < open ? down : up;
      prices.learn([bar.close]);
      amounts.learn([bar.volume ?? ""]);
      const candle = { time, open, high, low, close, color: tone, wickColor: tone };
      // The takers' buying covers the lower part of the column, which leaves their selling above it.
      const buys = bar.buy_volume ? { time, value: Number(bar.buy_volume), color: mixed(up) } : undefined;
      return { candle, buys, volume: { time, value: Number(bar.volume), color: mixed(buys ? down : tone) } };
    });
    const precision = Math.min(12, prices.decimals);
    const formatter = (/** @type {number} */ price) => grouped(price.toFixed(precision), precision);
    for (const plot of [this.candles, this.line]) plot.applyOptions({ priceFormat: { type: "custom", formatter, minMove: Number(`1e-${precision}`) } });
    this.line.setData(this.priced === this.line ? this.#midPoints(accent) : []);
    this.buys.setData(points.flatMap((point) => point.buys ?? []));
    this.volume.setData(points.map((point) => point.volume));
    this.candles.setData(points.map((point) => point.candle));
    for (const pane of this.panes) pane.draw();
    const fired = new Set(this.firings.map((firing) => this.series.align(seconds(firing.fired_at))));
    const marked = this.series.buckets.filter(({ time, bar }) => bar && fired.has(time) && time < this.hiddenFrom);
    this.markers.setMarkers(
      marked.map(({ time }) => ({ time: stamp(time), position: "aboveBar", shape: "arrowDown", color: accent })),
    );
    this.#select(this.#selected);
  }

  /** @param {string[]} prices */
  showAlerts(prices) {
    for (const [price, line] of this.#alerts) {
      if (prices.includes(price)) continue;
      this.candles.removePriceLine(line);
      this.#alerts.delete(price);
    }
    for (const price of new Set(prices)) {
      const options = { price: Number(price), color: color("accent"), lineStyle: charts.LineStyle.Dashed, title: "alert" };
      if (!this.#alerts.has(price)) this.#alerts.set(price, this.candles.createPriceLine(options));
    }
  }

  /** @param {string} tone */
  #midPoints(tone) {
    const { buckets, period } = this.series;
    // The library joins the points on both sides of missing time, in the colour of the first.
    return buckets
      .filter(({ time }) => this.mids.has(time) && time < this.hiddenFrom)
      .map(({ time }) => ({ time: stamp(time), value: this.mids.get(time), color: this.mids.has(time + period) ? tone : "transparent" }));
  }

  #style() {
    // Each step through the past changes the address, which must not cost a redraw of all bars.
    const choices = [document.documentElement.dataset.theme, zone(), field("log").checked].join();
    if (choices === this.#styledFor) return;
    this.#styledFor = choices;
    /** @param {number} time @param {charts.TickMarkType} kind */
    const tickMarkFormatter = (time, kind) =>
      this.label(time)
        .slice(this.series.period >= DAY ? 0 : kind < charts.TickMarkType.Time ? 5 : 11)
        .replace(/ 00:00(:00)?$/, "");
    this.api.applyOptions(themeOptions(tickMarkFormatter, (time) => this.label(time)));
    const mode = field("log").checked ? charts.PriceScaleMode.Logarithmic : charts.PriceScaleMode.Normal;
    this.candles.priceScale().applyOptions({ mode });
    this.draw();
  }

  /** @param {number | undefined} time */
  #select(time) {
    this.#selected = time;
    const wanted = Math.min(time ?? this.#resting ?? 0, this.hiddenFrom - this.series.period);
    const bucket = this.series.buckets.findLast((one) => (wanted ? one.time === wanted : one.bar));
    if (!bucket) return byId("values").replaceChildren();
    const { bar } = bucket;
    const mid = this.priced === this.line && this.mids.get(bucket.time);
    const own = bar ? describe(bar) : mid ? [`mid price of the book ${prices.text(mid.toFixed(prices.decimals + 1))}`] : [];
    const values = [...own, ...this.panes.flatMap((pane) => pane.describe(bucket.time))];
    const state = this.series.state(bucket, now());
    const note = bar?.incomplete ? `${state}, some trades are missing` : !bar && bucket.fetched ? `${state}, no trades` : state;
    const parts = [this.label(bucket.time), ...values, state === "missing" ? `${bar ? "some " : ""}trades are missing` : note];
    byId("values").textContent = parts.map((part) => part.replace(" ", "\u00a0")).join(" · ");
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const { buckets } = this.series;
    const view = this.scale.getVisibleLogicalRange();
    if (!view || event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key === "Enter" && this.#selected) return this.onChoose(this.#selected);
    const zoom = { "+": 0.8, "=": 0.8, "-": 1.25 }[event.key];
    if (zoom) this.scale.setVisibleLogicalRange({ from: view.to - (view.to - view.from) * zoom, to: view.to });
    const step = { ArrowLeft: -1, ArrowRight: 1, PageUp: -50, PageDown: 50, Home: -Infinity, End: Infinity }[event.key];
    if (!step) return;
    event.preventDefault();
    const from = this.#selected ?? this.#resting;
    const current = from ? this.series.index(from) : buckets.length - 1;
    const index = Math.max(0, Math.min(buckets.length - 1, current + step));
    const shift = Math.min(0, index - 2 - view.from) + Math.max(0, index + 2 - view.to);
    this.scale.setVisibleLogicalRange({ from: view.from + shift, to: view.to + shift });
    const { time, bar } = buckets[index];
    // The library scrolls in its next frame, and the crosshair must be placed after that.
    requestAnimationFrame(() => {
      if (bar && time < this.hiddenFrom) this.api.setCrosshairPosition(Number(bar.close), stamp(time), this.candles);
      else this.api.clearCrosshairPosition();
      this.#select(time);
    });
    this.#select(time);
  }
}
