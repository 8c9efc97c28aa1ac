// What the data view calls the kinds of data and the states of their time.
import { element, link } from "./dom.js";
import { inside } from "./instant.js";
import { momentUrl } from "./location.js";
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
  absent: "outside the stored range",
  missing: "missing",
  fetching: "missing, being fetched",
  waiting: "missing, waiting for a source",
  lost: "missing, could not be fetched",
};

/** A series is chosen by its kind, or by the period of its bars, such as "1h". @param {{kind: string, period_seconds: number}} series */
export const choiceOf = ({ kind, period_seconds }) => (period_seconds ? periodName(period_seconds) : kind);

/** @param {string} choice */
export const isBars = (choice) => /^\d/.test(choice);

/** @param {string} choice */
export const nameOf = (choice) => (isBars(choice) ? `${choice} bars` : KINDS[choice] ?? choice);

/** @param {string} choice */
export const optionOf = (choice) => element("option", { value: choice }, nameOf(choice));

export const options = () => [...Object.keys(KINDS), "1s", "1m", "5m", "15m", "1h", "4h", "1d"].map(optionOf);

/** @param {string} time in ISO 8601 */
const utc = (time, length = 19) => time.slice(0, length).replace("T", " ").replace("Z", "");

/** Returns the address of a series at a time. Its bars are shown as they are stored. @param {string} ticker @param {string} choice @param {string} at */
export const seriesUrl = (ticker, choice, at, period = "1s") => momentUrl(ticker, at, isBars(choice) ? { period: choice, fetch: "false" } : { period });

/**
 * Returns the start, as a link to that time, and the end. They have the fraction of their second if they share it.
 * @param {string} ticker @param {string} choice @param {TimeRange} range
 */
export function edgesOf(ticker, choice, range) {
  const length = utc(range.start) === utc(range.end) ? 26 : 19;
  return [link(utc(range.start, length), seriesUrl(ticker, choice, inside(range))), utc(range.end, length)];
}

/** @param {{state: SpanState, expected: string | null}} span */
export const stateOf = ({ state, expected }) => (expected ? `${STATES[state]} until ${utc(expected)}` : STATES[state]);
