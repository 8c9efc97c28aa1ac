// The rows of the trade tape, live or stored.
import { element, toned } from "../dom.js";
import { amounts, prices } from "../numbers.js";

export const TAPE_ROWS = 40;
/** A trade is emphasized from this many times the median amount of the tape. */
const LARGE = 8;

/** @param {Liquidation} liquidation @returns {Trade} */
export const asTrade = ({ time, price, amount, position_side }) =>
  ({ time, price, amount, taker_buy: position_side === "short", is_liquidation: true });

/** @param {Trade} trade */
function sideOf({ taker_buy, is_liquidation }) {
  if (taker_buy === null) return "–";
  return toned(is_liquidation ? `${taker_buy ? "short" : "long"} liq.` : taker_buy ? "buy" : "sell", taker_buy);
}

/** Returns the cells of each trade. @param {Trade[]} trades @param {(time: string) => string} clock */
export function tradeCells(trades, clock) {
  prices.learn(trades.flatMap(({ price, is_liquidation }) => (is_liquidation ? [] : price)));
  amounts.learn(trades.map(({ amount }) => amount));
  const median = trades.map(({ amount }) => Number(amount)).sort((a, b) => a - b)[trades.length >> 1];
  return trades.map((trade) => {
    const amount = amounts.text(trade.amount);
    const stressed = element("strong", {}, trade.taker_buy === null ? amount : toned(amount, trade.taker_buy));
    return [clock(trade.time), sideOf(trade), prices.text(trade.price), Number(trade.amount) >= LARGE * median ? stressed : amount];
  });
}
