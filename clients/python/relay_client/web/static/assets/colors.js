// An exchange has one color, in every table and chart and for every asset.
import { element } from "../dom.js";

/** @type {Record<string, string>} */
const COLORS = {
  BINANCE: "#eab308", OKX: "#3b82f6", BYBIT: "#f97316", HYPERLIQUID: "#10b981", GATE: "#a855f7",
  BITGET: "#06b6d4", KUCOIN: "#84cc16", MEXC: "#ec4899", DERIBIT: "#0f766e", KRAKENFUTURES: "#be123c",
  COINBASE: "#1d4ed8", KRAKEN: "#7e22ce", BINANCEUS: "#a16207", UPBIT: "#64748b", BITSTAMP: "#4d7c0f",
};
const OTHER_COLORS = ["#a8a29e", "#c4a1f5", "#fb7185", "#6366f1", "#92400e", "#5eead4"];

/** Returns an exchange's color; a lighter one for its second and later markets in one chart. @param {string} exchange */
export function exchangeColor(exchange, rank = 0) {
  const sum = [...exchange].reduce((total, letter) => total + letter.charCodeAt(0), 0);
  const color = COLORS[exchange] ?? OTHER_COLORS[sum % OTHER_COLORS.length];
  const white = 0.75 * (1 - 0.6 ** rank);
  const channels = [1, 3, 5].map((at) => parseInt(color.slice(at, at + 2), 16));
  return `rgb(${channels.map((channel) => Math.round(channel + (255 - channel) * white)).join(", ")})`;
}

/** @param {string} color */
export function swatch(color) {
  const made = element("i", { class: "swatch" });
  made.style.background = color;
  return made;
}
