// The order book as a table of prices, which can be grouped.
import { byId, element, field, patch } from "../dom.js";
import { groupLevels, spreadOf } from "./levels.js";
import { parameter, remember } from "../location.js";
import { amounts, fromUnits, grouped, prices } from "../numbers.js";

/** In units of the price's last decimal, so that a choice carries over to another market. */
const GROUPS = ["1", "5", "10", "50", "100", "500", "1000", "5000", "10000"];
const ROWS = ["10", "25", "100"];

/** @param {string} group */
const stepOf = (group) => fromUnits(BigInt(group), prices.decimals);

export class Ladder {
  /** @type {Book | undefined} */
  #book;
  #isCentred = false;

  constructor() {
    for (const [id, values] of Object.entries({ group: GROUPS, levels: ROWS })) {
      field(id).append(...values.map((value) => element("option", { value }, value)));
      field(id).value = values.includes(parameter(id)) ? parameter(id) : values[0];
      field(id).onchange = () => {
        remember({ [id]: field(id).value === values[0] ? "" : field(id).value });
        this.#isCentred = false;
        if (this.#book) this.draw(this.#book);
      };
    }
  }

  /** @param {string | Node} reason */
  clear(reason) {
    this.#book = undefined;
    this.#isCentred = false;
    patch(byId("ladder"), [element("tr", {}, element("td", { class: "empty", colspan: "2" }, reason))]);
  }

  /** @param {Book} book */
  draw(book) {
    this.#book = book;
    const levels = [...book.bids, ...book.asks];
    prices.learn(levels.map(([price]) => price));
    amounts.learn(levels.map(([, amount]) => amount));
    for (const option of byId("group").querySelectorAll("option")) {
      const step = grouped(stepOf(option.value));
      if (option.text !== step) option.text = step;
    }
    const asks = shown(book, "asks");
    const bids = shown(book, "bids");
    const largest = Math.max(...[...asks, ...bids].map(({ amount }) => Number(amount)));
    const spread = element("tr", { class: "muted spread" }, element("td", {}, "Spread"), element("td", {}, prices.text(spreadOf(book))));
    patch(byId("ladder"), [
      ...asks.toReversed().map((one) => row(one, "ask", largest)),
      ...unknown(book, "ask"),
      spread,
      ...unknown(book, "bid"),
      ...bids.map((one) => row(one, "bid", largest)),
    ]);
    if (!this.#isCentred) centre();
    this.#isCentred = true;
  }
}

/** Says why a side is empty, if the exchange may have levels there. @param {Book} book @param {"bid" | "ask"} side */
function unknown(book, side) {
  const edge = book.complete_range?.[side === "bid" ? 0 : 1];
  if (book[`${side}s`].length || !edge) return [];
  const text = `The best ${side} is not known: the price has left the snapshot's range, which ends at ${prices.text(edge)}.`;
  return [element("tr", {}, element("td", { class: "empty", colspan: "2" }, text))];
}

/** @typedef {{price: string, amount: string, isCut: boolean}} Row */

/** @param {Book} book @param {"bids" | "asks"} side @returns {Row[]} */
function shown(book, side) {
  const isGrouped = field("group").value !== GROUPS[0];
  const groups = groupLevels(book[side], stepOf(field("group").value), side);
  // The page has only the best levels, so the outermost group may hold more.
  const rows = groups.map(([price, amount], at) => ({ price, amount, isCut: isGrouped && at === groups.length - 1 }));
  return rows.slice(0, Number(field("levels").value));
}

/** @param {Row} level @param {"bid" | "ask"} side @param {number} largest */
function row({ price, amount, isCut }, side, largest) {
  return element(
    "tr",
    { class: side, style: `--share:${Math.round((100 * Number(amount)) / largest)}%` },
    element("td", { class: side === "ask" ? "down" : "up" }, prices.text(price)),
    element("td", {}, `${isCut ? "≥ " : ""}${amounts.text(amount)}`),
  );
}

function centre() {
  const spread = /** @type {HTMLElement} */ (byId("ladder").querySelector(".spread"));
  const frame = byId("ladder-frame");
  frame.scrollTop = spread.offsetTop + (spread.offsetHeight - frame.clientHeight) / 2;
}
