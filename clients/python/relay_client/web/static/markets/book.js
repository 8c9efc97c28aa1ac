// The order book as a ladder and a depth chart, a contract's state, and their live feeds.
import { get, OFFLINE, subscribe } from "../api.js";
import { attempt, byId, fillFigures, oncePerFrame } from "../dom.js";
import { Ladder } from "./ladder.js";
import { amounts, grouped, percent, prices } from "../numbers.js";
import { area } from "../plot.js";
import { local, seconds } from "../time.js";

export class BookPanel {
  #ladder = new Ladder();

  /** @param {string | Node} reason */
  clear(reason) {
    this.#ladder.clear(reason);
    clearDepth();
  }

  /** @param {Book} book */
  draw(book) {
    this.#ladder.draw(book);
    if (book.bids.length && book.asks.length) drawDepth(book.bids, book.asks);
    else clearDepth();
  }
}

/** @param {string} ticker @param {(liquidation: Liquidation) => void} onLiquidation */
export function showBook(ticker, onLiquidation) {
  const depthTopic = `${ticker}|depth:100:1000`;
  const panel = new BookPanel();
  const inNextFrame = oncePerFrame();
  const clear = (/** @type {string} */ reason) => inNextFrame(() => panel.clear(reason));
  /** What a contract's amounts count, such as "0.01 BTC". @type {string | undefined} */
  let unit;

  /** @param {Update} update */
  function apply(update) {
    if (update.type === "book") inNextFrame(() => panel.draw(update));
    else if (update.type === "derivative") drawState(update, unit);
    else if (update.type === "liquidation") onLiquidation(update);
    else if (update.type === "book_unavailable") clear(`Unavailable: ${update.reason}`);
    else if (update.type === "error" && update.topic === depthTopic) clear(update.message);
    else if (update.type === "state_changed" && update.topic === depthTopic && update.state !== "UP") clear(update.text || "Connecting…");
  }

  clear("Waiting for the book…");
  const contract = ticker.includes(":") ? [`${ticker}|derivative`, `${ticker}|liquidation`] : [];
  if (contract.length) {
    attempt("unit", async () => {
      const market = (await get("symbols", { text: ticker, contracts: "true" })).rows.find((one) => one.ticker === ticker);
      if (market?.contract_size) unit = `${grouped(market.contract_size)} ${market.contract_asset}`;
    });
  }
  subscribe([depthTopic, ...contract], (updates) => updates.forEach(apply), () => clear(OFFLINE));
}

function clearDepth() {
  for (const id of ["depth", "depth-range"]) byId(id).replaceChildren();
}

/** @param {Level[]} bids @param {Level[]} asks */
function drawDepth(bids, asks) {
  const [low, high] = [bids[bids.length - 1][0], asks[asks.length - 1][0]];
  const sums = [bids, asks].map((side) => {
    let sum = 0;
    return side.flatMap(([price, amount]) => [[Number(price), sum], [Number(price), (sum += Number(amount))]]);
  });
  const [top, width] = [Math.max(...sums.flat().map(([, sum]) => sum)), Number(high) - Number(low) || 1];
  byId("depth").replaceChildren(
    ...sums.map((side, at) => area(side.map(([price, sum]) => [(price - Number(low)) / width, sum / top]), at ? "down" : "up")),
  );
  byId("depth-range").textContent = `${prices.text(low)} to ${prices.text(high)}`;
}

/** @param {DerivativeTicker} state @param {string | undefined} unit */
export function drawState({ mark_price, index_price, funding_rate, funding_interval_seconds, funding_time, open_interest }, unit) {
  const interval = funding_interval_seconds ? ` / ${funding_interval_seconds / 3600} h` : "";
  byId("contract").hidden = false;
  fillFigures("contract", {
    Mark: prices.text(mark_price),
    Index: prices.text(index_price),
    Funding: funding_rate && percent(Number(funding_rate)) + interval,
    "Next funding": funding_time && local(seconds(funding_time)).slice(11, 16),
    "Open interest": amounts.text(open_interest),
    "Unit of amounts": unit,
  });
}
