// The calendar of what is stored: years, or the months, days or hours of one. It is one tab stop.
import { get } from "../api.js";
import { attempt, byId, element, fillFigures, fillTable, patch } from "../dom.js";
import { choiceOf, nameOf, seriesUrl, STATES } from "../kinds.js";
import { parameter, remember, urlWith } from "../location.js";
import { bytes, whole } from "../numbers.js";
import { Pager } from "../pager.js";
import { dayOf, iso, now, rangeOf, seconds, shifted } from "../time.js";
import { Verdicts } from "./verdicts.js";

const MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/** Before its cells, a row has the market and the stored dates. */
const FIRST_CELL = 2;
/** A series with a newer row is taken to be still recorded. */
const LIVE_SECONDS = 300;
/** Grading costs the server more than the rest, so a poll keeps the last grades for this long. */
const GRADES_SECONDS = 300;
const PAGE_SERIES = 100;
const PERIODS = { "1s": 1, "5s": 5, "15s": 15 };
const HELP = "Arrow keys move, Enter opens a cell, Escape goes back.";
const HOURS_HELP = "Click an hour to see the market at that time. Shift-click or Space selects it.";

export class Calendar {
  /** "all", a year, a month or a day. */
  #within = "all";
  /** The item that has the tab stop. */
  #cursor = { row: 0, column: FIRST_CELL };
  #requests = 0;
  #verdicts = new Verdicts();
  /** By series and column. @type {Map<string, CellGrades>} */
  #grades = new Map();
  #gradedAt = -Infinity;
  pager = new Pager("inventory", PAGE_SERIES, () => attempt("inventory", () => this.draw()));

  /** @param {(series: StoredSeries, start: number, end: number) => void} onChoose */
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

  refresh() {
    return this.draw(now() - this.#gradedAt >= GRADES_SECONDS);
  }

  /** @returns {Promise<void>} */
  async draw(withGrades = true) {
    const text = parameter("tickers").toUpperCase();
    const tickers = text.includes("*") ? text : `*${text}${text && "*"}`;
    // Bookmarks of earlier releases name a day.
    const within = parameter("within") || parameter("day").slice(0, 7) || "fit";
    const request = ++this.#requests;
    // If a poll overtakes this request, it must ask for the grades instead.
    if (withGrades) this.#gradedAt = -Infinity;
    const page = { offset: `${this.pager.offset}`, limit: `${PAGE_SERIES}` };
    const calendar = await get("inventory", { tickers, within, days: "1", ...page, ...(withGrades && { grades: "true" }) });
    if (request !== this.#requests) return;
    this.pager.setCount(calendar.count);
    if (page.offset !== `${this.pager.offset}`) return this.draw();
    if (withGrades) this.#keepGrades(calendar.series, calendar.columns);
    await attempt("verdicts", () => this.#verdicts.read(tickers, calendar.within));
    if (request !== this.#requests) return;
    this.#within = calendar.within;
    this.#drawPath();
    fillFigures("data-totals", { Series: whole(calendar.count), Rows: whole(calendar.rows), Size: bytes(calendar.size_bytes) });
    patch(byId("data-columns"), calendar.columns.map((name) => element("span", {}, headingOf(name))));
    byId("calendar").style.setProperty("--columns", `${calendar.columns.length}`);
    const hasHours = calendar.columns[0].includes("T");
    byId("calendar").style.setProperty("--narrow-columns", `${Math.min(hasHours ? 12 : 16, calendar.columns.length)}`);
    byId("calendar-help").textContent = hasHours ? HOURS_HELP : HELP;
    const rows = calendar.series.map((series) => this.#row(series, calendar.columns));
    const hadFocus = byId("inventory").contains(document.activeElement);
    // Rows that have not changed are kept only if they equal the new ones, which have no tab stop yet.
    byId("inventory").querySelector('[tabindex="0"]')?.setAttribute("tabindex", "-1");
    fillTable("inventory", rows, text ? `Nothing is stored for “${text}”.` : "Nothing is stored yet. Fetch a range below.");
    const current = this.#moveTo(this.#cursor.row, this.#cursor.column);
    if (hadFocus) current?.focus({ preventScroll: true });
  }

  /** @param {StoredSeries[]} found @param {string[]} columns */
  #keepGrades(found, columns) {
    this.#gradedAt = now();
    this.#grades.clear();
    for (const series of found) series.cell_grades?.forEach((grades, at) => this.#grades.set(cellKey(series, columns[at]), grades));
  }

  /** @param {string} within */
  #show(within) {
    remember({ within, day: "" });
    attempt("inventory", () => this.draw());
  }

  /** Returns "all", and the year, month and day that are shown. */
  #path() {
    return this.#within === "all" ? ["all"] : [...new Set(["all", this.#within.slice(0, 4), this.#within.slice(0, 7), this.#within])];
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
      this.onChoose(series, seconds(first), rangeOf(last)[1]);
      this.#show([first, first.slice(0, 7), first.slice(0, 4)].find((one) => last.startsWith(one)) ?? "all");
    };
    return [
      element("a", { href: newestUrl(series), tabindex: "-1" }, series.ticker),
      this.#kind(series),
      dates,
      whole(series.rows),
      element("div", { class: "cells" }, ...series.cells.map((cell, at) => this.#cell(series, columns[at], cell))),
    ];
  }

  /** Among its hours, a day has no cell, so its verdict stands here. @param {StoredSeries} series */
  #kind(series) {
    const verdict = this.#within.split("-").length === 3 ? this.#verdicts.markOf(series, this.#within) : undefined;
    const name = nameOf(choiceOf(series));
    return verdict ? element("span", { title: verdict.words }, `${name} `, verdict.mark) : name;
  }

  /** @param {StoredSeries} series @param {string} name of a year, month, day or hour @param {Cell} cell */
  #cell(series, name, { share, hole, parts, times }) {
    const complete = share && share < 0.001 ? "under 0.1" : Math.floor(share * 1000) / 10;
    const when = name.replace(/T(\d\d)/, " $1:00");
    const verdict = this.#verdicts.markOf(series, name);
    const grades = this.#grades.get(cellKey(series, name));
    const band = grades && gradeBand(grades);
    const notes = [`${complete}% complete`, hole && `some is ${STATES[hole]}`, verdict?.words, grades?.text && `grades: ${grades.text}`].filter(Boolean);
    const title = `${series.ticker} ${nameOf(choiceOf(series))}, ${when}: ${notes.join("; ")}`;
    const marks = [...(band ? [band] : []), ...(verdict ? [verdict.mark] : [])];
    const attributes = { title, "aria-label": title, tabindex: "-1" };
    const slices = parts.map(([state, count]) => element("i", { class: state, style: `flex:${count}` }));
    const choose = () => this.onChoose(series, ...rangeOf(name));
    if (!times.length) {
      const cell = element("button", attributes, ...slices, ...marks);
      cell.onclick = () => {
        choose();
        this.#show(name);
      };
      return cell;
    }
    const urls = times.map((time) => seriesUrl(series.ticker, choiceOf(series), time, periodFor(series)));
    slices.forEach((slice, at) => (slice.dataset.href = urls[at]));
    const first = parts.findIndex(([state]) => state === (hole ?? "stored"));
    return hourLink(element("a", { ...attributes, href: verdict?.url ?? urls[Math.max(0, first)] }, ...slices, ...marks), choose);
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

/** @param {StoredSeries} series @param {string} column */
const cellKey = (series, column) => `${series.ticker} ${choiceOf(series)} ${column}`;

/** Returns the line along a cell's lower edge, unless none of it is more than received. @param {CellGrades} grades */
function gradeBand({ parts }) {
  if (!parts.some(([grade]) => grade === "proved" || grade === "checked")) return undefined;
  return element("span", { class: "grades" }, ...parts.map(([grade, count]) => element("span", { "data-grade": grade, style: `flex:${count}` })));
}

/** Returns what can have the focus, by row. */
function items() {
  const rows = [...byId("inventory").children].map((row) => /** @type {HTMLElement[]} */ ([...row.querySelectorAll("a, button")]));
  return rows.filter((row) => row.length);
}

/** Each part of an hour leads to its own time. @param {HTMLElement} anchor @param {() => void} choose selects the hour */
function hourLink(anchor, choose) {
  anchor.onclick = (event) => {
    if (event.ctrlKey || event.metaKey) return;
    const part = /** @type {HTMLElement} */ (event.target);
    if (event.shiftKey) choose();
    else if (part.dataset.href && part.className !== "absent") location.assign(part.dataset.href);
    else return;
    event.preventDefault();
  };
  anchor.onkeydown = (event) => {
    if (event.key !== " ") return;
    event.preventDefault();
    choose();
  };
  return anchor;
}

/** Returns the shortest period at which most bars have rows. @param {StoredSeries} series */
function periodFor({ start, end, rows }) {
  const secondsApart = (seconds(end) - seconds(start)) / rows;
  return Object.entries(PERIODS).find(([, period]) => period >= secondsApart)?.[0] ?? "1m";
}

/** Returns the address of a series' last row, or of the live market while it is recorded. @param {StoredSeries} series */
function newestUrl(series) {
  const { ticker, end, period_seconds } = series;
  if (seconds(end) + period_seconds > now() - LIVE_SECONDS) return urlWith({ ticker, at: "", end: "" }, "/markets");
  return seriesUrl(ticker, choiceOf(series), iso(seconds(end) - 0.001), periodFor(series));
}

/** Returns "2024", "Mar", "1" or "09". @param {string} name of a year, month, day or hour */
function headingOf(name) {
  if (name.includes("T")) return name.slice(-2);
  const [year, month, day] = name.split("-").map(Number);
  return `${day ?? MONTHS[month - 1] ?? year}`;
}
