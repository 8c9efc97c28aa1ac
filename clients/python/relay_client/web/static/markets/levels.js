// Groups the levels of a book by price, exactly. No I/O.
import { decimalsOf, fromUnits, toUnits } from "../numbers.js";

/**
 * Returns one side with its prices rounded away from the spread to a multiple of the step, and their amounts added.
 * @param {Level[]} levels the best first @param {string} step @param {"bids" | "asks"} side @returns {Level[]}
 */
export function groupLevels(levels, step, side) {
  const priceDecimals = Math.max(decimalsOf(step), ...levels.map(([price]) => decimalsOf(price)));
  const amountDecimals = Math.max(0, ...levels.map(([, amount]) => decimalsOf(amount)));
  const size = toUnits(step, priceDecimals);
  /** @type {Map<bigint, bigint>} */
  const sums = new Map();
  for (const [price, amount] of levels) {
    const units = toUnits(price, priceDecimals);
    const excess = ((units % size) + size) % size;
    const group = side === "asks" && excess ? units - excess + size : units - excess;
    sums.set(group, (sums.get(group) ?? 0n) + toUnits(amount, amountDecimals));
  }
  return [...sums].map(([group, sum]) => [fromUnits(group, priceDecimals), fromUnits(sum, amountDecimals)]);
}

/** Returns the best ask less the best bid, or null if a side is empty. @param {Book} book */
export function spreadOf({ bids, asks }) {
  if (!bids.length || !asks.length) return null;
  const decimals = Math.max(decimalsOf(bids[0][0]), decimalsOf(asks[0][0]));
  return fromUnits(toUnits(asks[0][0], decimals) - toUnits(bids[0][0], decimals), decimals);
}
