// The verdicts of relay verify: marks for the calendar's cells, and the list of differences.
import { get } from "../api.js";
import { byId, element, fillTable, link } from "../dom.js";
import { nameOf } from "../kinds.js";
import { momentUrl } from "../location.js";
import { whole } from "../numbers.js";
import { iso, now, rangeOf } from "../time.js";

/** Verdicts are stored once a day. */
const REUSE_SECONDS = 120;
const SIGNS = { agrees: "✓", differs: "≠", unchecked: "?" };

/** @param {Difference} difference */
const urlOf = ({ ticker, time }) => momentUrl(ticker, time);

/** @param {number} count */
const counted = (count) => (count === 1 ? "1 difference" : `${whole(count)} differences`);

export class Verdicts {
  /** By ticker and kind. @type {Map<string, DayVerdict[]>} */
  #days = new Map();
  /** @type {Difference[]} */
  #differences = [];
  #asked = { query: "", at: 0 };

  /** @param {string} tickers @param {string} within "all", a year, a month or a day */
  async read(tickers, within) {
    const [start, end] = within === "all" ? [] : rangeOf(within).map(iso);
    // A month or a year has no verdict of its own, so its cell shows only that something differs.
    const query = { tickers, ...(start && { start, end }), ...(!within.includes("-") && { verdict: "differs" }) };
    if (JSON.stringify(query) === this.#asked.query && now() < this.#asked.at + REUSE_SECONDS) return;
    const asked = { query: JSON.stringify(query), at: 0 };
    this.#asked = asked;
    const { days, differences } = await get("verdicts", /** @type {Record<string, string>} */ (query));
    if (asked !== this.#asked) return;
    asked.at = now();
    this.#days = new Map();
    for (const day of days) this.#days.set(`${day.ticker} ${day.kind}`, [...this.#of(day), day]);
    this.#differences = differences;
    drawDifferences(differences, days.reduce((sum, day) => sum + day.difference_count, 0));
  }

  /** @param {{ticker: string, kind: string}} series */
  #of({ ticker, kind }) {
    return this.#days.get(`${ticker} ${kind}`) ?? [];
  }

  /**
   * Returns a cell's mark and its meaning, and for an hour the address of its first difference.
   * @param {StoredSeries} series @param {string} name of a year, month, day or hour
   * @returns {{mark: HTMLElement, words: string, url?: string} | undefined}
   */
  markOf(series, name) {
    /** @param {DayVerdict["verdict"]} verdict */
    const mark = (verdict) => element("b", { class: `mark ${verdict}` }, SIGNS[verdict]);
    if (name.includes("T")) {
      const first = this.#differences.findLast(({ ticker, kind, time }) => ticker === series.ticker && kind === series.kind && time.startsWith(name));
      return first && { mark: mark("differs"), words: "differs from a witness", url: urlOf(first) };
    }
    const days = this.#of(series).filter(({ day }) => day.startsWith(name));
    const count = days.reduce((sum, day) => sum + day.difference_count, 0);
    if (count) return { mark: mark("differs"), words: `differs from a witness, with ${counted(count)}` };
    const own = days.find(({ day }) => day === name);
    if (!own) return undefined;
    const checked = `values checked in ${Math.floor(own.witnessed_share * 100)}% of the stored time`;
    const reason = own.has_probable_convention ? "its candles differ, probably by the exchange's convention" : checked;
    const words = `${own.verdict}; ${reason}`;
    return { mark: mark(own.verdict), words };
  }
}

/** @param {Difference[]} differences @param {number} count of all */
function drawDifferences(differences, count) {
  byId("differences").hidden = !count;
  byId("differences-title").textContent = `${counted(count)} from a witness`;
  const rows = differences.map((one) => [
    link(one.time.replace("T", " ").replace("Z", "").slice(0, 23), urlOf(one)),
    one.ticker,
    nameOf(one.kind),
    `${one.what}: stored ${one.stored}; the witness “${one.witness}” says ${one.witnessed}`,
  ]);
  if (count > rows.length) rows.push([`relay verify lists ${whole(count - rows.length)} more`]);
  fillTable("difference-list", rows, "");
}
