// Formats the floats of a comparison.

const SIGNIFICANT = new Intl.NumberFormat("en-US", { minimumSignificantDigits: 6, maximumSignificantDigits: 6 });
const COMPACT = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 4 });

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
