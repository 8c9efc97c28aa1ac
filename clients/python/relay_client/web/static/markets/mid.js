// The stored book's mid price, which stands in for the candles where a market has no stored trades.
import { get } from "../api.js";
import { iso } from "../time.js";

/** Longer periods would replay days of a book for one page of the chart. */
const PERIOD_MAX = 60;
const SAMPLES_MAX = 720;

export class MidPrices {
  /** The times that have been read. @type {Set<number>} */
  #read = new Set();

  /** @param {import("./chart.js").Chart} chart @param {string} ticker @param {() => void} onChange */
  constructor(chart, ticker, onChange) {
    this.chart = chart;
    this.ticker = ticker;
    this.onChange = onChange;
  }

  async refresh() {
    const { buckets, period } = this.chart.series;
    if (period > PERIOD_MAX || buckets.some(({ bar }) => bar)) return;
    const due = buckets.map(({ time }) => time).filter((time) => !this.#read.has(time));
    if (!due.length) return;
    const end = due[due.length - 1] + period;
    const start = Math.max(due[0], end - SAMPLES_MAX * period);
    // Like a candle's close, a bar's value is that at its end.
    const range = { start: iso(start + period), end: iso(end + 1), every: `${period}s` };
    const { rows } = await get("book-samples", { ticker: this.ticker, ...range, depth: "1" });
    for (let time = start; time < end; time += period) this.#read.add(time);
    rows.forEach((row, at) => {
      const [bid, ask] = [row["bids[0].price"], row["asks[0].price"]];
      if (row.is_valid && bid && ask) this.chart.mids.set(start + at * period, (Number(bid) + Number(ask)) / 2);
    });
    this.onChange();
  }
}
