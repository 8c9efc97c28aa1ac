// Combines the markets of an asset into the figures of the overview. Each figure names the markets that it lacks.
import { DOLLARS } from "./formats.js";

/** @typedef {{value: number | null, lacks: string[]}} Figure */
/** @typedef {{asset: string, markets: MarketRow[]}} Asset */

/** Returns the assets, each with its markets by open interest, the largest first. @param {MarketRow[]} rows @returns {Asset[]} */
export function assetsOf(rows) {
  /** @type {Map<string, MarketRow[]>} */
  const grouped = new Map();
  for (const row of rows) grouped.set(row.asset, [...(grouped.get(row.asset) ?? []), row]);
  const size = (/** @type {MarketRow} */ row) => (isInDollars(row) ? (row.open_interest_value ?? 0) : 0);
  return [...grouped].map(([asset, markets]) => ({ asset, markets: markets.sort((one, other) => size(other) - size(one)) }));
}

/** @param {MarketRow} row */
const isInDollars = (row) => DOLLARS.includes(row.quote);

/** Returns whether a market should have a value. @param {MarketRow} row @param {MarketValue} name */
export function offers(row, name) {
  if (row[name] !== null || name === "quote_volume_24h") return true;
  if (name === "basis_bps") return row.market_type === "perpetual";
  if (name.startsWith("funding_paid")) return row.market_type === "perpetual";
  return row.missing.includes(name);
}

/** @param {MarketRow[]} markets @param {MarketValue} name @param {(values: number[]) => number} combine @returns {Figure} */
function combined(markets, name, combine) {
  const offered = markets.filter((row) => offers(row, name));
  const values = offered.flatMap((row) => row[name] ?? []);
  return { value: values.length ? combine(values) : null, lacks: offered.filter((row) => row[name] === null).map((row) => row.ticker) };
}

/** @param {number[]} values */
const sum = (values) => values.reduce((total, value) => total + value, 0);

/** Returns a sum in dollars, which lacks the markets in other currencies. @param {MarketRow[]} markets @param {MarketValue} name */
export function total(markets, name) {
  const { value, lacks } = combined(markets.filter(isInDollars), name, sum);
  const foreign = markets.filter((row) => !isInDollars(row) && offers(row, name));
  return { value, lacks: [...lacks, ...foreign.map((row) => row.ticker)] };
}

/** @param {MarketRow[]} markets @param {MarketValue} name */
export const mean = (markets, name) => combined(markets, name, (values) => sum(values) / values.length);

/** Returns the value of the largest perpetual that has one. @param {MarketRow[]} markets @param {MarketValue} name */
export const ofLargest = (markets, name) => combined(markets.filter((row) => row.market_type === "perpetual"), name, ([first]) => first);

/** Returns a value of the largest market in dollars whose price is near the others'. @param {MarketRow[]} markets @param {MarketValue} name */
export const leading = (markets, name) => markets.find((row) => isInDollars(row) && !row.is_diverged && row[name] !== null)?.[name] ?? null;

/** Returns the widest difference between the perpetuals of two exchanges. @param {MarketRow[]} markets @param {MarketValue} name @returns {Figure} */
export function widest(markets, name) {
  const known = markets.filter((row) => row.market_type === "perpetual" && row[name] !== null);
  const differences = known.flatMap((one) => known.filter((other) => other.exchange !== one.exchange).map((other) => Number(one[name]) - Number(other[name])));
  return { value: differences.length ? Math.max(...differences) : null, lacks: ofLargest(markets, name).lacks };
}
