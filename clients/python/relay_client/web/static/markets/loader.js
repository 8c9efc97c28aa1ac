// Loads a series: its last page, other pages on demand, and whatever closed while the feed was down.
import { fetchBars, fetchRecords, get } from "../api.js";
import { attempt, byId, field, notify } from "../dom.js";
import { CLOSING_SECONDS } from "./series.js";
import { iso, now } from "../time.js";

const PAGE_BARS = 300;
/** So many bars are loaded after a past moment, and more when it comes within half of that. */
export const LATER_BARS = 100;
const BARS_MAX = 20_000;
const EARLIEST = Date.UTC(1986, 0, 1) / 1000;
const REFRESH_SECONDS = 30;
/** Older bars are settled, and change only by a fetch. */
const SETTLING_SECONDS = 900;

export class Loader {
  /** Whether the last page has been loaded once. */
  isReady = false;
  /** Called after a fetch. */
  onFetched = () => {};
  #loadedTo = 0;
  #readTo = 0;
  #refreshAt = 0;
  #fetches = 0;
  #isPaging = false;
  /** Counts the jumps to a distant time. What was asked for before one is dropped. */
  #jumps = 0;
  /** Of the bars that the series holds. */
  #shownJumps = 0;
  #refreshing = "";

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
    const jumps = this.#jumps;
    const to = series.align(Math.min(this.end, now() - CLOSING_SECONDS));
    // Live bars of seconds come from the feed, and are not read back one by one.
    const isCurrent = to === this.#readTo || (this.end === Infinity && to - this.#readTo < 60);
    const task = `${jumps} ${to}`;
    if ((isCurrent && now() < this.#refreshAt) || task === this.#refreshing) return;
    const from = Math.min(this.#loadedTo || to, this.#pageBefore(to));
    if (to - from > BARS_MAX * series.period) return location.reload();
    if (this.end === Infinity && series.buckets.length > BARS_MAX + PAGE_BARS) series.buckets.splice(0, PAGE_BARS);
    this.#refreshing = task;
    try {
      await this.#read(from, to);
      // A failing exchange is asked again at the next refresh; stored bars can be browsed meanwhile.
      const isFilled = jumps === this.#jumps && (await attempt("newest", () => this.#fill(from, to, this.#loadedTo)));
      if (jumps !== this.#jumps) return;
      if (isFilled) this.#loadedTo = Math.max(this.#loadedTo, to);
      this.#readTo = to;
      this.#refreshAt = isFilled && to < now() - SETTLING_SECONDS ? Infinity : now() + REFRESH_SECONDS;
      this.isReady = true;
      this.onChange();
    } finally {
      if (this.#refreshing === task) this.#refreshing = "";
    }
  }

  /** Loads the bars around a past time. Those of a distant time are given up. @param {number} time */
  reach(time) {
    const { buckets, period } = this.series;
    const first = this.#shownJumps === this.#jumps && buckets.length ? buckets[0].time : this.#pageBefore(this.end);
    if (time >= first && time < this.end - (LATER_BARS / 2) * period) return;
    if (time < first || time > this.end + PAGE_BARS * period || buckets.length >= BARS_MAX) {
      this.#jumps += 1;
      this.#loadedTo = 0;
      this.#readTo = 0;
      this.isReady = false;
    }
    this.end = time + LATER_BARS * period;
    attempt("bars", () => this.refresh());
  }

  /** Extends a past chart towards the present. */
  loadNewer() {
    const { buckets, period } = this.series;
    if (!this.isReady || this.#refreshing || this.end >= now() || buckets.length >= BARS_MAX) return;
    this.end += PAGE_BARS * period;
    attempt("bars", () => this.refresh());
  }

  async loadOlder() {
    if (!this.isReady || this.#isPaging) return;
    const { buckets } = this.series;
    const [from, to] = [this.#pageBefore(buckets[0].time), buckets[0].time];
    if (buckets.length >= BARS_MAX) return notify("older", "The chart is full. Choose a time to go further back.");
    this.#isPaging = true;
    if (from < to) await attempt("older", async () => void ((await this.#read(from, to)) && (await this.#fill(from, to, from))));
    this.#isPaging = false;
  }

  /** Fetches a range from the exchange and shows it. @param {number} from @param {number} to */
  async fetch(from, to) {
    const progress = byId("progress");
    /** @param {number} share */
    const show = (share) => (share ? progress.setAttribute("value", `${share}`) : progress.removeAttribute("value"));
    const jumps = this.#jumps;
    const { period, ...span } = this.query(from, to);
    this.#fetches += 1;
    byId("fetching").hidden = false;
    try {
      notify("partial", await (this.series.isOfTrades ? fetchRecords({ ...span, kind: "tick" }) : fetchBars({ ...span, period }, show)));
      if (jumps === this.#jumps) await this.#read(from, to);
      this.onFetched();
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

  /** Returns whether the range is still wanted. @param {number} from @param {number} to */
  async #read(from, to) {
    const jumps = this.#jumps;
    const { period, ...span } = this.query(from, to);
    const answers = await Promise.all([get("history", { ...span, period, fetch: "false" }), get("repaired", span)]);
    if (jumps !== this.#jumps) return false;
    if (this.#shownJumps !== jumps) this.series.buckets = [];
    this.#shownJumps = jumps;
    this.series.addStored(from, to, ...answers);
    this.onChange();
    return true;
  }
}
