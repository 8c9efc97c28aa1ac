// Draws a stored moment: its price, quote, book, trades and a contract's state, or else which time is missing.
import { BookPanel, drawState } from "./book.js";
import { byId, element, field, fillFigures, fillTable, link, patch } from "../dom.js";
import { instantOf, localOf } from "../instant.js";
import { spreadOf } from "./levels.js";
import { urlWith } from "../location.js";
import { amounts, prices } from "../numbers.js";
import { asTrade, TAPE_ROWS, tradeCells } from "./tape.js";

/** Returns the last trade's price, unless a later trade may be missing. @param {Moment} moment */
export const lastPrice = ({ trades }) => (trades.missing ? undefined : trades.rows.at(-1)?.price);

/** @param {Moment} moment @returns {Place[]} */
export const partsOf = ({ book, quote, trades, derivative, liquidations }) =>
  [book, quote, trades, derivative, liquidations].flatMap((part) => part ?? []);

export class MomentView {
  #book = new BookPanel();
  /** The date of the moment, which other times leave out. */
  #day = "";
  #at = 0n;

  /** @param {Moment} moment */
  draw(moment) {
    const { book, derivative } = moment;
    this.#at = instantOf(moment.at);
    this.#day = localOf(this.#at).slice(0, 10);
    if (book.value) this.#book.draw(book.value);
    else this.#book.clear(this.#missing(book));
    byId("book-time").textContent = book.value ? this.#time(book.value.time) : "";
    this.#drawTape(moment);
    this.#drawQuote(moment.quote);
    byId("price").textContent = lastPrice(moment) ? prices.text(lastPrice(moment)) : "";
    if (derivative?.value) drawState(derivative.value, book.value?.amount_unit ?? undefined);
    else if (derivative) fillFigures("contract", { "Mark price and funding": this.#missing(derivative) });
    byId("contract").hidden = !derivative;
  }

  /** Nothing of another time may stay in view. @param {string} reason */
  clear(reason) {
    this.#book.clear(reason);
    fillTable("tape", [], reason);
    for (const id of ["price", "book-time", "statistics", "contract"]) byId(id).replaceChildren();
  }

  /** @param {string} time */
  #time(time) {
    return localOf(instantOf(time)).slice(0, 23).replace(`${this.#day} `, "");
  }

  /** Says which time is missing, with links to the rows on its two sides. @param {Place} place */
  #missing({ missing, previous, next }) {
    /** @param {string} edge @param {string | null} row */
    const jump = (edge, row) => element("a", { href: urlWith({ at: row ?? edge }), "data-at": row ?? edge }, this.#time(edge));
    const start = missing?.start;
    const isEndHidden = field("blind").checked && missing?.end && instantOf(missing.end) > this.#at;
    const end = isEndHidden ? undefined : missing?.end;
    /** @type {(string | Node)[]} */
    let range = [". ", link("See what is stored", urlWith({ tickers: byId("ticker").textContent ?? "", within: "" }, "/data"))];
    if (start && end) range = [" from ", jump(start, previous), " to ", jump(end, next)];
    else if (start) range = [" after ", jump(start, previous)];
    else if (end) range = [" before ", jump(end, next)];
    return element("span", { class: start || end ? "lack" : "lack whole" }, element("strong", {}, "Missing"), ...range);
  }

  /** @param {Moment["quote"]} quote */
  #drawQuote(quote) {
    if (!quote.value) return fillFigures("statistics", { Quotes: this.#missing(quote) });
    const { bid_price, bid_amount, ask_price, ask_amount, time, clock } = quote.value;
    prices.learn([bid_price ?? "", ask_price ?? ""]);
    amounts.learn([bid_amount ?? "", ask_amount ?? ""]);
    /** @param {string | null} price @param {string | null} amount @param {string} tone */
    const side = (price, amount, tone) =>
      price && element("span", {}, element("span", { class: tone }, prices.text(price)), ` × ${amounts.text(amount)}`);
    fillFigures("statistics", {
      "Best bid": side(bid_price, bid_amount, "up"),
      "Best ask": side(ask_price, ask_amount, "down"),
      Spread: bid_price && ask_price && prices.text(spreadOf({ bids: [[bid_price, ""]], asks: [[ask_price, ""]] })),
      [clock === "receipt" ? "Received at" : "Quoted at"]: `${clock === "estimated" ? "about " : ""}${this.#time(time)}`,
    });
  }

  /** @param {Moment} moment */
  #drawTape({ trades, liquidations }) {
    const oldest = trades.rows.length ? instantOf(trades.rows[0].time) : 0n;
    const forced = (liquidations?.rows ?? []).filter(({ time }) => instantOf(time) >= oldest).map(asTrade);
    const shown = [...trades.rows, ...forced];
    const cells = tradeCells(shown, (time) => localOf(instantOf(time)).slice(11, 23));
    const lines = shown.map(({ time }, at) => ({ time, row: element("tr", {}, ...cells[at].map((cell) => element("td", {}, cell))) }));
    for (const missing of trades.missing_before) {
      lines.push({ time: missing.start, row: noteRow(this.#missing({ missing, previous: null, next: null })) });
    }
    lines.sort((a, b) => Number(instantOf(a.time) - instantOf(b.time)));
    const rows = trades.missing ? [noteRow(this.#missing(trades))] : [];
    let day = this.#day;
    for (const { time, row } of lines.slice(-TAPE_ROWS).reverse()) {
      const own = localOf(instantOf(time)).slice(0, 10);
      if (own !== day) rows.push(noteRow(own));
      day = own;
      rows.push(row);
    }
    patch(byId("tape"), rows.length ? rows : [noteRow("No trade is stored before this time.")]);
  }
}

/** @param {string | Node} content */
const noteRow = (content) => element("tr", {}, element("td", { class: "note muted", colspan: "4" }, content));
