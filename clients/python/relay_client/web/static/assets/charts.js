// Price, funding rate, funding paid, basis, stacked open interest and liquidations of an asset's markets, on one time axis.
import { byId } from "../dom.js";
import { withPreferences } from "../location.js";
import { color, stamp, themeOptions } from "../markets/chart.js";
import { local, seconds } from "../time.js";
import * as library from "../vendor/lightweight-charts.js";
import { exchangeColor } from "./colors.js";
import { coins, DOLLARS, exchangeOf, paid, points, price, rate } from "./formats.js";

const UNLABELLED = { lastValueVisible: false, priceLineVisible: false, crosshairMarkerVisible: false };
/** Fetched prices come from bars of an hour, so a line joins them over the steps between. */
const BAR_SECONDS = 3600;

/** @typedef {{name: AssetValue, title: string, text: (value: number) => string, step: number, height: number}} Kind */
/** @type {Kind[]} */
const KINDS = [
  { name: "price", title: "Price of one coin", text: price, step: 0, height: 4 },
  { name: "shown_rate", title: "Funding rate, announced or settled", text: rate, step: 1e-6, height: 4 },
  { name: "paid_sum", title: "Funding paid, summed", text: paid, step: 1e-5, height: 3 },
  { name: "basis_bps", title: "Basis against spot or index", text: points, step: 0.01, height: 3 },
  { name: "open_interest", title: "Open interest in coins, stacked", text: coins, step: 0.001, height: 4 },
  { name: "long_liquidations", title: "Liquidations: shorts ↑ longs ↓", text: coins, step: 0.001, height: 2 },
];

export class AssetCharts {
  /** The rows by time and ticker. @type {Map<number, Map<string, AssetRow>>} */
  #rows = new Map();
  /** @type {string[]} */
  #tickers = [];
  /** @type {library.ISeriesApi<library.SeriesType>[]} */
  #drawn = [];
  /** @type {number | undefined} */
  #selected;

  /** @param {(rows: AssetRow[], isPointed: boolean) => void} onSelect gets the rows under the pointer, or the newest */
  constructor(onSelect) {
    this.onSelect = onSelect;
    const timeScale = { timeVisible: true, fixLeftEdge: true, fixRightEdge: true, lockVisibleTimeRangeOnResize: true, minBarSpacing: 0.1 };
    const handling = { handleScroll: { mouseWheel: false, vertTouchDrag: false }, handleScale: { mouseWheel: false } };
    this.api = library.createChart(byId("asset-chart"), { autoSize: true, timeScale, ...handling });
    this.panes = KINDS.map((kind, index) => {
      const missing = this.api.addSeries(library.HistogramSeries, { ...UNLABELLED, priceScaleId: "missing" }, index);
      missing.priceScale().applyOptions({ scaleMargins: { top: 0, bottom: 0 } });
      missing.getPane().setStretchFactor(kind.height);
      const heading = library.createTextWatermark(missing.getPane(), { horzAlign: "left", vertAlign: "top" });
      return { kind, missing, heading };
    });
    this.api.subscribeCrosshairMove(({ time }) => time !== this.#selected && this.#select(/** @type {number | undefined} */ (time)));
    withPreferences(() => this.#draw());
  }

  /** @param {AssetRow[]} rows ascending by time */
  show(rows) {
    const count = this.#rows.size;
    this.#rows = new Map();
    for (const row of rows) {
      const time = seconds(row.time);
      this.#rows.set(time, (this.#rows.get(time) ?? new Map()).set(row.ticker, row));
    }
    // The usual contract of an exchange is in most charts, so it gets the exchange's own color.
    const weight = (/** @type {string} */ ticker) => Number(ticker.includes(":")) + Number(ticker.includes(":USDT."));
    this.#tickers = [...new Set(rows.map((row) => row.ticker))].sort().sort((one, other) => weight(other) - weight(one));
    this.#draw();
    if (count !== this.#rows.size) this.api.timeScale().fitContent();
    this.#select(this.#selected);
  }

  /** @param {string} ticker */
  colorOf(ticker) {
    const exchange = exchangeOf(ticker);
    return exchangeColor(exchange, this.#tickers.filter((one) => exchangeOf(one) === exchange).indexOf(ticker));
  }

  /** @param {number | undefined} time */
  #select(time) {
    this.#selected = time;
    const rows = this.#rows.get(time ?? 0) ?? [...this.#rows.values()].at(-1);
    this.onSelect([...(rows?.values() ?? [])], time !== undefined);
  }

  #draw() {
    /** @param {number} time @param {library.TickMarkType} kind */
    const tickMarkFormatter = (time, kind) => (kind < library.TickMarkType.Time ? local(time).slice(5, 10) : local(time).slice(11).replace(/:00$/, ""));
    this.api.applyOptions(themeOptions(tickMarkFormatter, local));
    for (const series of this.#drawn.splice(0)) this.api.removeSeries(series);
    this.panes.forEach(({ kind, missing, heading }, pane) => {
      heading.applyOptions({ lines: [{ text: " ", lineHeight: 4 }, { text: kind.title, color: color("text"), fontSize: 12, fontFamily: "system-ui" }] });
      missing.applyOptions({ color: `${color("down")}30` });
      missing.setData([...this.#rows].map(([time, rows]) => ({ time: stamp(time), ...(lacks([...rows.values()], kind.name) && { value: 1 }) })));
      if (kind.name === "open_interest") this.#drawStack(pane);
      else if (kind.name === "long_liquidations") this.#drawLiquidations(pane);
      else this.#drawLines(pane);
    });
  }

  /** @param {library.SeriesDefinition<library.SeriesType>} type @param {number} pane @param {object} options */
  #add(type, pane, options, minMove = KINDS[pane].step) {
    const series = this.api.addSeries(type, { ...UNLABELLED, ...options, priceFormat: { type: "custom", formatter: KINDS[pane].text, minMove } }, pane);
    series.priceScale().applyOptions({ scaleMargins: { top: 0.2, bottom: 0.08 } });
    this.#drawn.push(series);
    return series;
  }

  /** @param {number} pane */
  #drawLines(pane) {
    const { name, step } = KINDS[pane];
    const times = [...this.#rows];
    const quotes = [...(times.at(-1)?.[1].values() ?? [])].map((row) => row.quote);
    const shown = quotes.some((quote) => DOLLARS.includes(quote)) ? DOLLARS : quotes.slice(0, 1);
    for (const ticker of this.#tickers) {
      // Prices in another currency need another axis, so only the table has them.
      const own = times.flatMap(([, rows]) => rows.get(ticker) ?? []).filter((row) => name !== "price" || shown.includes(row.quote));
      const data = lineOf(own, name);
      if (!data.length) continue;
      const minMove = step || Number(`1e${Math.max(-14, Math.min(0, Math.floor(Math.log10(data[0].value || 1)) - 5))}`);
      this.#add(library.LineSeries, pane, { color: this.colorOf(ticker), lineWidth: name === "paid_sum" ? 2 : 1 }, minMove).setData(data);
    }
  }

  /** Where a market is missing, nothing is stacked, because a lower stack would pass for closed positions. @param {number} pane */
  #drawStack(pane) {
    const times = [...this.#rows].map(([time, rows]) => ({ time: stamp(time), rows: [...rows.values()].filter(offersInterest) }));
    const whole = times.filter(({ rows }) => rows.length && !lacks(rows, "open_interest"));
    const tickers = [...new Set(whole.flatMap(({ rows }) => rows.map((row) => row.ticker)))];
    // The highest layer is drawn first, and each lower one covers a part of it.
    const [top] = [...tickers].reverse().map((ticker) => {
      const below = tickers.slice(0, tickers.indexOf(ticker) + 1);
      const series = this.#add(library.HistogramSeries, pane, { color: this.colorOf(ticker) });
      series.setData(whole.map(({ time, rows }) => ({ time, value: sum(rows.filter((row) => below.includes(row.ticker)), "open_interest") })));
      return series;
    });
    const changes = whole.slice(1).map(({ time, rows }, at) => ({ time, text: describeChange(whole[at].rows, rows) }));
    const look = /** @type {const} */ ({ position: "aboveBar", shape: "arrowDown", color: color("text"), size: 0.6 });
    this.changes = changes.filter(({ text }) => text);
    if (top) library.createSeriesMarkers(top, this.changes.map((change) => ({ ...change, ...look })));
  }

  /** @param {number} pane */
  #drawLiquidations(pane) {
    for (const [name, sign, tone] of /** @type {const} */ ([["long_liquidations", -1, "down"], ["short_liquidations", 1, "up"]])) {
      const data = [...this.#rows].map(([time, rows]) => ({ time: stamp(time), value: sign * sum([...rows.values()], name) }));
      this.#add(library.HistogramSeries, pane, { color: color(tone) }).setData(data.filter(({ value }) => value));
    }
  }
}

/** Returns one market's points. The library joins them over missing time too, in the color of the first. @param {AssetRow[]} rows @param {AssetValue} name */
function lineOf(rows, name) {
  /** @type {{time: library.UTCTimestamp, value: number, color?: string}[]} */
  const data = [];
  for (const row of rows) {
    const time = stamp(seconds(row.time));
    const value = name === "paid_sum" && row.funding_paid === null ? null : row[name];
    const last = data.at(-1);
    const isBetweenBars = last && (name === "price" || name === "basis_bps") && time - last.time < BAR_SECONDS && !lacks([row], name);
    if (value !== null) data.push({ time, value });
    else if (last && !isBetweenBars) last.color = "transparent";
  }
  return data;
}

/** @param {AssetRow[]} rows @param {AssetValue} name */
const sum = (rows, name) => rows.reduce((total, row) => total + (row[name] ?? 0), 0);

/** @param {AssetRow} row */
const offersInterest = (row) => row.open_interest !== null || row.missing.includes("open_interest");

/** Returns whether something is missing that gives a price. @param {AssetRow} row */
export const lacksFeed = (row) => ["mid", "funding_rate", "volume"].some((name) => row.missing.includes(name));

/** @param {AssetRow[]} rows @param {AssetValue} name */
function lacks(rows, name) {
  if (name === "price") return rows.some((row) => row.price === null && lacksFeed(row));
  if (name === "basis_bps") return rows.some((row) => row.basis_against && row.basis_bps === null && (lacksFeed(row) || row.funding_rate !== null));
  if (name === "shown_rate") return rows.some((row) => row.missing.includes("funding_rate") || (row.shown_rate === null && row.missing.includes("settled_funding_rate")));
  if (name === "paid_sum") return rows.some((row) => row.missing.includes("funding_paid"));
  return rows.some((row) => row.missing.includes(name));
}

/** Names the exchanges whose markets have come or gone. @param {AssetRow[]} before @param {AssetRow[]} after */
function describeChange(before, after) {
  /** @param {AssetRow[]} some @param {AssetRow[]} others @param {string} word */
  const only = (some, others, word) => some.filter((row) => others.every((one) => one.ticker !== row.ticker)).map((row) => `${row.exchange} ${word}`);
  const texts = [...only(after, before, "added"), ...only(before, after, "removed")];
  return texts.length > 2 ? `${texts.length} markets added or removed` : [...new Set(texts)].join(", ");
}
