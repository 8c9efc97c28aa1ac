// Stored depth as a heat map behind the candles, with several samples of the book for each candle.
import { get } from "../api.js";
import { byId } from "../dom.js";
import { grouped, prices, roundStep } from "../numbers.js";
import { iso, now } from "../time.js";

const DEPTH = 100;
const SAMPLES_MAX = 720;
const SAMPLES_PER_BAR = [60, 30, 12, 6, 4];
const DAY = 86_400;
/** A younger book that is not valid may not have reached the tables yet, so it is read again. */
const STORING_SECONDS = 180;
const REREAD_SECONDS = 10;
const ROW_PIXELS = 3;
/** Red, green, blue and opacity from the least amount to the most. They avoid the colours of the candles. */
const RAMP = [[59, 130, 246, 0.06], [59, 130, 246, 0.4], [168, 85, 247, 0.6], [250, 176, 5, 0.9]];
const COLOURS = Array.from({ length: 48 }, (_, at) => {
  const place = (at / 48) * (RAMP.length - 1);
  const low = RAMP[Math.floor(place)];
  const high = RAMP[Math.floor(place) + 1];
  return `rgba(${low.map((part, index) => (part + (high[index] - part) * (place % 1)).toFixed(2))})`;
});

/**
 * Returns the times at which to sample the newest part of a range: as many for each bar as one request allows.
 * @param {number} from @param {number} to @param {number} period
 */
export function sampleTimes(from, to, period) {
  const perBar = SAMPLES_PER_BAR.find((count) => ((to - from) / period) * count <= SAMPLES_MAX) ?? Math.min(...SAMPLES_PER_BAR);
  const every = Math.max(1, Math.floor(period / perBar));
  const last = Math.ceil(to / every) - 1;
  const first = Math.max(Math.ceil(from / every), last + 1 - Math.min(SAMPLES_MAX, Math.floor(DAY / every)));
  return { every, times: Array.from({ length: Math.max(0, last + 1 - first) }, (_, at) => (first + at) * every) };
}

export class HeatMap {
  /** Prices and amounts by the time of their sample. @type {Map<number, [number, number][]>} */
  columns = new Map();
  /** Times at which no book is stored. @type {Set<number>} */
  #unknown = new Set();
  #every = 0;
  #lastRead = { start: 0, at: 0 };
  /** The chart is redrawn with every trade, so the cells are painted only when they or the scales change. */
  #picture = document.createElement("canvas");
  #paintedFor = "";

  /** @param {import("./chart.js").Chart} chart @param {string} ticker */
  constructor(chart, ticker) {
    this.chart = chart;
    this.ticker = ticker;
    /** @param {import("fancy-canvas").CanvasRenderingTarget2D} target */
    const draw = (target) => target.useMediaCoordinateSpace(({ context, mediaSize }) => this.#draw(context, mediaSize));
    const views = [{ zOrder: () => /** @type {const} */ ("bottom"), renderer: () => ({ draw }) }];
    chart.volume.attachPrimitive({ paneViews: () => views });
    byId("heat-ramp").style.background = `linear-gradient(90deg, ${COLOURS})`;
  }

  /** Reads the visible books that are not loaded. @param {boolean} isOn */
  async refresh(isOn) {
    const { period } = this.chart.series;
    const view = isOn ? this.chart.scale.getVisibleRange() : null;
    byId("heat-key").hidden = !view;
    if (!view) return this.#restart(0);
    const { every, times } = sampleTimes(Number(view.from), Math.min(Number(view.to) + period, now() - 5), period);
    if (every !== this.#every || this.columns.size > 2 * SAMPLES_MAX) this.#restart(every);
    const due = times.filter((time) => !this.columns.has(time) && !this.#unknown.has(time));
    const [start] = due;
    if (!due.length || (start === this.#lastRead.start && now() < this.#lastRead.at + REREAD_SECONDS)) return;
    const range = { start: iso(start), end: iso(due[due.length - 1] + 1) };
    const { rows } = await get("book-samples", { ticker: this.ticker, ...range, every: `${every}s`, depth: `${DEPTH}` });
    rows.forEach((row, at) => {
      const time = start + at * every;
      if (row.is_valid) this.columns.set(time, levelsOf(row));
      else if (time < now() - STORING_SECONDS) this.#unknown.add(time);
    });
    this.#lastRead = { start, at: now() };
    this.#changed();
  }

  /** @param {number} every */
  #restart(every) {
    if (!every && !this.#every) return;
    this.#every = every;
    this.#lastRead = { start: 0, at: 0 };
    this.columns.clear();
    this.#unknown.clear();
    this.#changed();
  }

  #changed() {
    this.#paintedFor = "";
    this.chart.draw();
  }

  /** @param {CanvasRenderingContext2D} context @param {{width: number, height: number}} size */
  #draw(context, { width, height }) {
    const { priced } = this.chart;
    const high = priced.coordinateToPrice(0);
    const low = priced.coordinateToPrice(height);
    if (!this.#every || high === null || low === null || high <= low || !width) return;
    const scales = [width, height, high, low, this.chart.x(0), this.chart.x(1e9), priced.priceToCoordinate((high + low) / 2)].join();
    if (scales !== this.#paintedFor) {
      this.#picture.width = width;
      this.#picture.height = height;
      this.#paint(low, high);
      this.#paintedFor = scales;
    }
    context.drawImage(this.#picture, 0, 0);
  }

  /** @param {number} low @param {number} high the prices at the edges */
  #paint(low, high) {
    const { width, height } = this.#picture;
    const step = roundStep(Math.max(10 ** -prices.decimals, ((high - low) / height) * ROW_PIXELS));
    const columns = [...this.columns]
      .map(([time, levels]) => ({ left: Math.round(this.chart.x(time)), right: Math.round(this.chart.x(time + this.#every)), levels }))
      .filter(({ left, right }) => right > Math.max(0, left) && left < width)
      .map(({ left, right, levels }) => ({ left, right, sums: sumsByRow(levels, step, low, high) }));
    const sorted = Float64Array.from(columns.flatMap(({ sums }) => [...sums.values()])).sort();
    // One very large order must not fade all others.
    const top = Number((sorted[Math.floor(sorted.length * 0.99)] ?? 0).toPrecision(2));
    const context = /** @type {CanvasRenderingContext2D} */ (this.#picture.getContext("2d"));
    const { priced } = this.chart;
    const y = (/** @type {number} */ row) => Math.round(priced.priceToCoordinate(row * step) ?? 0);
    for (const { left, right, sums } of columns) {
      for (const [row, sum] of sums) {
        const upper = y(row + 0.5);
        context.fillStyle = COLOURS[Math.min(COLOURS.length - 1, Math.floor((sum / top) * COLOURS.length))];
        context.fillRect(left, upper, right - left, y(row - 0.5) - upper);
      }
    }
    const scale = `Resting amount per ${grouped(step.toFixed(12))} of price, every ${this.#every} s:`;
    const empty = this.#lastRead.at ? "No stored book is in view." : "Reading the stored book…";
    byId("heat-text").textContent = top ? scale : empty;
    byId("heat-scale").hidden = !top;
    byId("heat-top").textContent = `${grouped(top.toFixed(top < 1 ? 12 : 1))} or more`;
  }
}

/** Adds the amounts of levels that share a row. @param {[number, number][]} levels @param {number} step @param {number} low @param {number} high */
function sumsByRow(levels, step, low, high) {
  /** @type {Map<number, number>} */
  const sums = new Map();
  for (const [price, amount] of levels) {
    const row = Math.round(price / step);
    if (price >= low && price <= high) sums.set(row, (sums.get(row) ?? 0) + amount);
  }
  return sums;
}

/** @param {Record<string, string | boolean | null>} row @returns {[number, number][]} */
function levelsOf(row) {
  const names = Object.keys(row).filter((name) => name.endsWith(".price") && row[name] !== null);
  return names.map((name) => [Number(row[name]), Number(row[name.replace("price", "amount")])]);
}
