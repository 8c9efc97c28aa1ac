// Formats numbers. Prices and amounts stay decimal text, so no digit changes.

/** @param {string} text */
export const decimalsOf = (text) => text.split(".")[1]?.length ?? 0;

/** Returns "61,234.50": with separators, and padded to so many decimals. @param {string | null | undefined} text */
export function grouped(text, decimals = 0) {
  if (text === null || text === undefined) return "–";
  const [whole, fraction = ""] = text.split(".");
  const padded = fraction.padEnd(decimals, "0");
  return whole.replace(/\B(?=(\d{3})+$)/g, ",") + (padded && `.${padded}`);
}

/** Returns a formatter for a column, whose decimals only grow, so that it stands still. */
export function column() {
  let decimals = 0;
  /** @param {string[]} texts */
  return (texts) => {
    decimals = Math.max(decimals, ...texts.map(decimalsOf));
    return texts.map((text) => grouped(text, decimals));
  };
}

/** @param {number} count */
export const whole = (count) => Math.round(count).toLocaleString("en-US");

/** @param {number} count */
export function bytes(count) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(count, 1)) / 3));
  return `${(count / 1000 ** power).toFixed(power ? 1 : 0)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/** Returns "5m" for 300. @param {number} seconds */
export function periodName(seconds) {
  const [size, unit] = /** @type {const} */ ([[604_800, "w"], [86_400, "d"], [3600, "h"], [60, "m"]])
    .find(([one]) => seconds % one === 0) ?? [1, "s"];
  return `${seconds / size}${unit}`;
}
