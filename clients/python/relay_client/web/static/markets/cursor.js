// Marks the shown moment in the chart, and dims or hides what came after it.
import { field } from "../dom.js";
import { color } from "./chart.js";
import * as charts from "../vendor/lightweight-charts.js";

/** Where in the view the mark is put when it has left it, as a share of the width. */
const PLACE = 0.7;
const MARGIN = 0.04;

export class Cursor {
  #time = 0;
  #isPlaced = false;
  #redraw = () => {};
  /** @type {charts.IPriceLine | undefined} */
  #price;

  /** @param {import("./chart.js").Chart} chart */
  constructor(chart) {
    this.chart = chart;
    // The last candle is of a later time, so its price must not pass for the moment's.
    chart.candles.applyOptions({ lastValueVisible: false, priceLineVisible: false });
    // A narrower chart would otherwise keep its right edge, and push the mark and the bars before it out of view.
    chart.scale.applyOptions({ shiftVisibleRangeOnNewBar: false, lockVisibleTimeRangeOnResize: true });
    /** @param {import("fancy-canvas").CanvasRenderingTarget2D} target */
    const draw = (target) => target.useMediaCoordinateSpace(({ context, mediaSize }) => this.#draw(context, mediaSize));
    const views = [{ zOrder: () => /** @type {const} */ ("top"), renderer: () => ({ draw }) }];
    chart.volume.attachPrimitive({ paneViews: () => views, attached: ({ requestUpdate }) => (this.#redraw = requestUpdate) });
    field("blind").addEventListener("change", () => this.#hideFuture());
    // A chart has no view until it has painted its first bars.
    chart.scale.subscribeVisibleLogicalRangeChange(() => this.onBars());
  }

  /** @param {number} time @param {string | undefined} price of the last trade */
  moveTo(time, price) {
    const { chart } = this;
    if (this.#price) chart.candles.removePriceLine(this.#price);
    const line = { price: Number(price), color: color("warn"), lineStyle: charts.LineStyle.Dotted };
    this.#price = price ? chart.candles.createPriceLine(line) : undefined;
    const hasMoved = time !== this.#time;
    this.#time = time;
    this.#hideFuture();
    chart.rest(chart.series.align(time));
    if (hasMoved) this.#follow();
    this.#redraw();
  }

  /** Call it after the bars have changed. Once the mark is in view, the user may scroll away from it. */
  onBars() {
    if (!this.#isPlaced) this.#follow();
  }

  #hideFuture() {
    this.chart.hideAfter(field("blind").checked ? this.#time : Infinity);
  }

  #follow() {
    const { scale, series } = this.chart;
    const view = scale.getVisibleLogicalRange();
    const index = series.buckets.length ? series.index(this.#time) : -1;
    const wasPlaced = this.#isPlaced;
    this.#isPlaced = Boolean(view) && index >= 0 && index <= series.buckets.length;
    if (!view || !this.#isPlaced) return;
    const width = view.to - view.from;
    if (wasPlaced && index > view.from + MARGIN * width && index < view.to - MARGIN * width) return;
    scale.setVisibleLogicalRange({ from: index - PLACE * width, to: index + (1 - PLACE) * width });
  }

  /** @param {CanvasRenderingContext2D} context @param {{width: number, height: number}} size */
  #draw(context, { width, height }) {
    if (!this.#time || !this.chart.series.buckets.length) return;
    const x = Math.round(Math.max(-2, Math.min(width + 2, this.chart.x(this.#time))));
    context.fillStyle = `${color("panel")}99`;
    context.fillRect(x, 0, width - x, height);
    context.fillStyle = color("warn");
    context.fillRect(x, 0, 1, height);
    context.beginPath();
    context.moveTo(x - 5, 0);
    context.lineTo(x + 6, 0);
    context.lineTo(x + 0.5, 7);
    context.fill();
  }
}
