// Times are seconds since the epoch, shown in the chosen time zone.
import { parameter } from "./location.js";

/** @param {string} text */
export const seconds = (text) => Date.parse(text) / 1000;

/** @param {number} time */
export const iso = (time) => new Date(time * 1000).toISOString();

export const now = () => Date.now() / 1000;

/** @type {Map<string, Intl.DateTimeFormat>} */
const formats = new Map();

function format(timeZone = parameter("tz") || localStorage.getItem("tz") || "UTC") {
  if (!formats.has(timeZone)) {
    try {
      // This locale writes dates in the order of ISO 8601.
      formats.set(timeZone, new Intl.DateTimeFormat("sv-SE", { dateStyle: "short", timeStyle: "medium", timeZone }));
    } catch {
      return format("UTC");
    }
  }
  return /** @type {Intl.DateTimeFormat} */ (formats.get(timeZone));
}

export const zone = () => format().resolvedOptions().timeZone;

/** Returns "2024-03-01 22:00:00". @param {number} time */
export const local = (time) => format().format(time * 1000);
