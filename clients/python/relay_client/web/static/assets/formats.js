// Formats the floats of a comparison.

const SIGNIFICANT = new Intl.NumberFormat("en-US", { minimumSignificantDigits: 6, maximumSignificantDigits: 6 });
const COMPACT = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 4 });
const DOLLAR = new Intl.NumberFormat("en-US", { notation: "compact", minimumSignificantDigits: 3, maximumSignificantDigits: 3 });

/** The currencies that the page adds up as dollars, and draws on one axis. */
export const DOLLARS = ["USDT", "USD", "USDC", "FDUSD"];

/** Returns "$1.23B". @param {number} value */
export const dollars = (value) => `$${DOLLAR.format(value)}`;

/** Returns "+1.25%". @param {number} value */
export const change = (value) => `${value > 0 ? "+" : ""}${(value * 100).toFixed(2)}%`;

/** A sum of rates needs fewer decimals than one rate. @param {number} value */
export const paid = (value) => `${(value * 100).toFixed(3)}%`;

/** @param {number} value */
export const price = (value) => SIGNIFICANT.format(value);

/** Returns "1.234B". @param {number} value */
export const coins = (value) => COMPACT.format(value);

/** @param {number} value */
export const points = (value) => `${value.toFixed(2).replace("-0.00", "0.00")} bp`;

/** A narrow spread gets more decimals, or it would look like a locked book. @param {number} value */
export const spread = (value) => (value > 0 && value < 0.01 ? `${value.toFixed(4)} bp` : points(value));

/** Returns "0.0100%", or "10.95%" for a year. @param {number} value */
export const rate = (value) => `${(value * 100).toFixed(Math.abs(value) < 0.01 ? 4 : 2)}%`;

/** Returns "BYBIT 1000PEPE/USDT:USDT", since the exchange tells most markets of one asset apart. @param {string} ticker */
export const marketName = (ticker) => ticker.replace(/^(.*)\.(\w+)$/, "$2 $1");

/** @param {string} ticker */
export const exchangeOf = (ticker) => ticker.slice(ticker.lastIndexOf(".") + 1);
