// The calendar of what is stored: years, the months of a year, or the days of a month. It is one tab stop.
import { get } from "./api.js";
import { attempt, byId, element, fillFigures, fillTable, patch } from "./dom.js";
import { choiceOf, nameOf, STATES } from "./kinds.js";
import { parameter, remember, urlWith } from "./location.js";
import { bytes, whole } from "./numbers.js";
import { dayOf, daysIn, seconds, shifted } from "./time.js";

const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/** Before its cells, a row has the market and the stored dates. */
const FIRST_CELL = 2;

export class Calendar {
  /** "all", a year or a month. */
  #within = "all";
  /** The item that has the tab stop. */
  #cursor = { row: 0, column: FIRST_CELL };
  #requests = 0;

  /** @param {(series: StoredSeries, first: string, last: string) => void} onChoose gets the first and the last day */
  constructor(onChoose) {
    this.onChoose = onChoose;
    byId("inventory").addEventListener("keydown", (event) => this.#onKey(event));
    byId("inventory").addEventListener("focusin", (event) => {
      const rows = items();
      const row = rows.findIndex((one) => one.includes(/** @type {HTMLElement} */ (event.target)));
      if (row >= 0) this.#moveTo(row, rows[row].indexOf(/** @type {HTMLElement} */ (event.target)));
    });
    byId("earlier").onclick = () => this.#show(shifted(this.#within, -1));
    byId("later").onclick = () => this.#show(shifted(this.#within, 1));
  }

  async draw() {
    const text = parameter("tickers").toUpperCase();
    const tickers = text.includes("*") ? text : `*${text}${text && "*"}`;
    // Bookmarks of earlier releases name a day.
    const within = parameter("within") || parameter("day").slice(0, 7) || "fit";
    const request = ++this.#requests;
    const calendar = await get("inventory", { tickers, within, days: "1" });
    if (request !== this.#requests) return;
    this.#within = calendar.within;
    this.#drawPath();
    fillFigures("data-totals", { Series: whole(calendar.count), Rows: whole(calendar.rows), Size: bytes(calendar.size_bytes) });
    patch(byId("data-columns"), calendar.columns.map((name) => element("span", {}, headingOf(name))));
    byId("calendar").style.setProperty("--columns", `${calendar.columns.length}`);
    const rows = calendar.series.map((series) => this.#row(series, calendar.columns));
    if (calendar.count > rows.length) rows.push([`Filter to see ${whole(calendar.count - rows.length)} more`]);
    const hadFocus = byId("inventory").contains(document.activeElement);
    // Rows that have not changed are kept only if they equal the new ones, which have no tab stop yet.
    byId("inventory").querySelector('[tabindex="0"]')?.setAttribute("tabindex", "-1");
    fillTable("inventory", rows, text ? `Nothing is stored for “${text}”.` : "Nothing is stored yet. Fetch a range below.");
    const current = this.#moveTo(this.#cursor.row, this.#cursor.column);
    if (hadFocus) current?.focus({ preventScroll: true });
  }

  /** @param {string} within */
  #show(within) {
    remember({ within, day: "" });
    attempt("inventory", () => this.draw());
  }

  /** Returns "all", and the year and month that are shown. */
  #path() {
    return this.#within === "all" ? ["all"] : [...new Set(["all", this.#within.slice(0, 4), this.#within])];
  }

  #drawPath() {
    patch(byId("data-path"), this.#path().map((name) => {
      const attributes = { href: urlWith({ within: name, day: "" }), ...(name === this.#within && { "aria-current": "page" }) };
      const anchor = element("a", attributes, name === "all" ? "All years" : headingOf(name));
      anchor.onclick = (event) => {
        event.preventDefault();
        this.#show(name);
      };
      return anchor;
    }));
    for (const id of ["earlier", "later"]) byId(id).hidden = this.#within === "all";
  }

  /** @param {StoredSeries} series @param {string[]} columns @returns {(string | Node)[]} */
  #row(series, columns) {
    const first = series.start.slice(0, 10);
    // The end is exclusive, so one at midnight belongs to the day before.
    const last = dayOf(Math.max(seconds(series.start), seconds(series.end) - 0.001));
    const dates = element("button", { class: "plain", tabindex: "-1" }, first === last ? first : `${first} to ${last}`);
    dates.onclick = () => {
      this.onChoose(series, first, last);
      this.#show([first.slice(0, 7), first.slice(0, 4)].find((one) => last.startsWith(one)) ?? "all");
    };
    return [
      element("a", { href: urlWith({ ticker: series.ticker }, "/markets"), tabindex: "-1" }, series.ticker),
      nameOf(choiceOf(series)),
      dates,
      whole(series.rows),
      element("div", { class: "cells" }, ...series.cells.map((cell, at) => this.#cell(series, columns[at], cell))),
    ];
  }

  /** @param {StoredSeries} series @param {string} name of a year, month or day @param {Cell} cell */
  #cell(series, name, { share, hole, parts }) {
    const complete = share && share < 0.001 ? "under 0.1" : Math.floor(share * 1000) / 10;
    const title = `${series.ticker} ${nameOf(choiceOf(series))}, ${name}: ${complete}% complete${hole ? `, a hole is ${STATES[hole]}` : ""}`;
    const slices = parts.map(([state, count]) => element("i", { class: state, style: `flex:${count}` }));
    const cell = element("button", { title, "aria-label": title, tabindex: "-1" }, ...slices);
    cell.onclick = () => {
      const { first, last } = daysIn(name);
      this.onChoose(series, first, last);
      if (first !== last) this.#show(name);
      else byId("range").scrollIntoView({ block: "nearest" });
    };
    return cell;
  }

  /** Gives the tab stop to the nearest item, and returns it. @param {number} row @param {number} column */
  #moveTo(row, column) {
    const rows = items();
    if (!rows.length) return undefined;
    this.#cursor.row = Math.max(0, Math.min(rows.length - 1, row));
    this.#cursor.column = Math.max(0, Math.min(rows[0].length - 1, column));
    const item = rows[this.#cursor.row][this.#cursor.column];
    byId("inventory").querySelector('[tabindex="0"]')?.setAttribute("tabindex", "-1");
    item.tabIndex = 0;
    return item;
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key === "Escape") return this.#show(this.#path().at(-2) ?? "all");
    const down = { ArrowUp: -1, ArrowDown: 1, PageUp: -10, PageDown: 10 }[event.key] ?? 0;
    const right = { ArrowLeft: -1, ArrowRight: 1, Home: -Infinity, End: Infinity }[event.key] ?? 0;
    if (!down && !right) return;
    event.preventDefault();
    this.#moveTo(this.#cursor.row + down, this.#cursor.column + right)?.focus();
  }
}

/** Returns what can have the focus, by row. */
function items() {
  const rows = [...byId("inventory").children].map((row) => /** @type {HTMLElement[]} */ ([...row.querySelectorAll("a, button")]));
  return rows.filter((row) => row.length);
}

/** Returns "2024", "Mar" or "1". @param {string} name of a year, month or day */
function headingOf(name) {
  const [year, month, day] = name.split("-").map(Number);
  return `${day ?? MONTHS[month - 1] ?? year}`;
}
