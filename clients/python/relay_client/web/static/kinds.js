// What the data view calls the kinds of data and the states of their time.
import { element } from "./dom.js";
import { periodName } from "./numbers.js";

/** @type {Record<string, string>} */
const KINDS = {
  tick: "trades",
  book: "order book",
  quote: "quotes",
  derivative: "funding and mark price",
  liquidation: "liquidations",
  funding: "funding settlements",
  openinterest: "open interest",
  mark: "mark candles",
  index: "index candles",
};

/** @type {Record<SpanState, string>} */
export const STATES = {
  stored: "stored",
  provisional: "provisional",
  absent: "not stored",
  missing: "missing",
  fetching: "being fetched",
  waiting: "waiting for a source",
  lost: "lost unless a source is added",
};

/** A series is chosen by its kind, or by the period of its bars, such as "1h". @param {{kind: string, period_seconds: number}} series */
export const choiceOf = ({ kind, period_seconds }) => (period_seconds ? periodName(period_seconds) : kind);

/** @param {string} choice */
export const isBars = (choice) => /^\d/.test(choice);

/** @param {string} choice */
export const nameOf = (choice) => (isBars(choice) ? `${choice} bars` : KINDS[choice] ?? choice);

/** @param {string} choice */
export const optionOf = (choice) => element("option", { value: choice }, nameOf(choice));

export const options = () => [...Object.keys(KINDS), "1m", "5m", "15m", "1h", "4h", "1d"].map(optionOf);

/** @param {string} time in ISO 8601 */
const utc = (time, length = 19) => time.slice(0, length).replace("T", " ").replace("Z", "");

/** Returns the start and the end, with the fraction of their second if they share it. @param {TimeRange} range */
export function edgesOf({ start, end }) {
  const length = utc(start) === utc(end) ? 26 : 19;
  return [utc(start, length), utc(end, length)];
}

/** @param {{state: SpanState, expected: string | null}} span */
export const stateOf = ({ state, expected }) => (expected ? `${STATES[state]} until ${utc(expected)}` : STATES[state]);
