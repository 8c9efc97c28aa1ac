// Loads a series: its newest page, older pages on demand, and whatever closed while the feed was down.
import { fetchBars, get } from "./api.js";
import { attempt, byId, field, notify } from "./dom.js";
import { CLOSING_SECONDS } from "./series.js";
import { iso, now } from "./time.js";

const PAGE_BARS = 300;
const BARS_MAX = 20_000;
const EARLIEST = Date.UTC(1986, 0, 1) / 1000;
const REFRESH_SECONDS = 30;

export class Loader {
  /** Whether the newest page has been loaded once. */
  isReady = false;
  #loadedTo = 0;
  #readTo = 0;
  #refreshAt = 0;
  #fetches = 0;
  #isPaging = false;

  /** @param {string} ticker @param {import("./series.js").Series} series @param {number} end @param {() => void} onChange */
  constructor(ticker, series, end, onChange) {
    this.ticker = ticker;
    this.series = series;
    this.end = end;
    this.onChange = onChange;
  }

  /** @param {number} from @param {number} to */
  query(from, to) {
    return { ticker: this.ticker, period: `${this.series.period}s`, start: iso(from), end: iso(to) };
  }

  /** Makes the next call of `refresh` read again. */
  invalidate() {
    this.#refreshAt = 0;
  }

  async refresh() {
    const { series } = this;
    const to = series.align(Math.min(this.end, now() - CLOSING_SECONDS));
    if (to === this.#readTo && now() < this.#refreshAt) return;
    const from = Math.min(this.#loadedTo || to, this.#pageBefore(to));
    if (to - from > BARS_MAX * series.period) return location.reload();
    await this.#read(from, to);
    // A failing exchange is asked again at the next refresh; stored bars can be browsed meanwhile.
    if (await attempt("newest", () => this.#fill(from, to, this.#loadedTo))) this.#loadedTo = to;
    [this.#readTo, this.#refreshAt, this.isReady] = [to, now() + REFRESH_SECONDS, true];
    this.onChange();
  }

  async loadOlder() {
    if (!this.isReady || this.#isPaging) return;
    const { buckets } = this.series;
    const [from, to] = [this.#pageBefore(buckets[0].time), buckets[0].time];
    if (buckets.length >= BARS_MAX) return notify("older", "The chart is full. Choose a date to go further back.");
    this.#isPaging = true;
    if (from < to) await attempt("older", () => this.#read(from, to).then(() => this.#fill(from, to, from)));
    this.#isPaging = false;
  }

  /** Fetches a range from the exchange and shows it. @param {number} from @param {number} to */
  async fetch(from, to) {
    const progress = byId("progress");
    /** @param {number} share */
    const show = (share) => (share ? progress.setAttribute("value", `${share}`) : progress.removeAttribute("value"));
    this.#fetches += 1;
    byId("fetching").hidden = false;
    try {
      notify("partial", await fetchBars(this.query(from, to), show));
      await this.#read(from, to);
    } finally {
      this.#fetches -= 1;
      byId("fetching").hidden = !this.#fetches;
    }
  }

  /** @param {number} time */
  #pageBefore(time) {
    return this.series.align(Math.max(EARLIEST, time - PAGE_BARS * this.series.period));
  }

  /** @param {number} from @param {number} to @param {number} tried earlier bars are fetched again only by a click */
  async #fill(from, to, tried) {
    const first = this.series.within(from, to).find((bucket) => !bucket.fetched && bucket.time >= tried);
    if (first && field("auto").checked) await this.fetch(first.time, to);
  }

  /** @param {number} from @param {number} to */
  async #read(from, to) {
    const { period, ...span } = this.query(from, to);
    const answers = await Promise.all([get("history", { ...span, period, fetch: "false" }), get("repaired", span)]);
    this.series.addStored(from, to, ...answers);
    this.onChange();
  }
}
