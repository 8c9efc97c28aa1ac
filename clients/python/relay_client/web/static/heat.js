// Stored depth as a heat map behind the candles: one sample of the book at the start of each bar.
import { get } from "./api.js";
import { iso, now } from "./time.js";

const DEPTH = 100;
const SAMPLES_MAX = 240;
const DAY = 86_400;

export class HeatMap {
  /** Prices and amounts by the start of a bar. @type {Map<number, [number, number][]>} */
  columns = new Map();
  #key = "";

  /** @param {import("./chart.js").Chart} chart @param {string} ticker */
  constructor(chart, ticker) {
    this.chart = chart;
    this.ticker = ticker;
    /** @param {import("fancy-canvas").CanvasRenderingTarget2D} target */
    const draw = (target) => target.useMediaCoordinateSpace(({ context }) => this.#draw(context));
    const views = [{ zOrder: () => /** @type {const} */ ("bottom"), renderer: () => ({ draw }) }];
    chart.candles.attachPrimitive({ paneViews: () => views });
  }

  /** Reads the newest visible bars' books, unless they are loaded. @param {boolean} isOn */
  async refresh(isOn) {
    const { period } = this.chart.series;
    const view = isOn ? this.chart.scale.getVisibleRange() : null;
    const to = view ? Math.min(Number(view.to) + 1, now() - 5) : 0;
    const count = Math.min(SAMPLES_MAX, Math.floor(DAY / period)) - 1;
    const from = view ? Math.max(Number(view.from), this.chart.series.align(to) - count * period) : 0;
    const key = `${from} ${this.chart.series.align(to)}`;
    if (key === this.#key) return;
    const query = { ticker: this.ticker, start: iso(from), end: iso(to), every: `${period}s`, depth: `${DEPTH}` };
    const rows = from < to ? (await get("book-samples", query)).rows : [];
    this.columns = new Map(rows.flatMap((row, at) => (row.is_valid ? [[from + at * period, levelsOf(row)]] : [])));
    this.#key = key;
    this.chart.draw();
  }

  /** @param {CanvasRenderingContext2D} context */
  #draw(context) {
    const { scale, candles } = this.chart;
    const width = scale.options().barSpacing;
    // Many levels share a row of pixels, so their amounts are added first.
    const cells = [...this.columns].flatMap(([time, levels]) => {
      const x = scale.timeToCoordinate(/** @type {import("lightweight-charts").UTCTimestamp} */ (time));
      /** @type {Map<number, number>} */
      const sums = new Map();
      for (const [price, amount] of x === null ? [] : levels) {
        const y = 2 * Math.round((candles.priceToCoordinate(price) ?? -9) / 2);
        sums.set(y, (sums.get(y) ?? 0) + amount);
      }
      return [...sums].map(([y, sum]) => [(x ?? 0) - width / 2, y, sum]);
    });
    const largest = cells.reduce((most, cell) => Math.max(most, cell[2]), 0);
    context.fillStyle = getComputedStyle(document.documentElement).getPropertyValue("--accent");
    for (const [x, y, sum] of cells) {
      context.globalAlpha = 0.7 * Math.sqrt(sum / largest);
      context.fillRect(x, y - 1, width, 2);
    }
    context.globalAlpha = 1;
  }
}

/** @param {Record<string, string | boolean | null>} row @returns {[number, number][]} */
function levelsOf(row) {
  const names = Object.keys(row).filter((name) => name.endsWith(".price") && row[name] !== null);
  return names.map((name) => [Number(row[name]), Number(row[name.replace("price", "amount")])]);
}
