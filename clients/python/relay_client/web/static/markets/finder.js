// The searchable list of markets, and the 24 h statistics.
import { get } from "../api.js";
import { attempt, byId, element, field, fillFigures, fillTable, link, poll, toned } from "../dom.js";
import { parameter, remember, urlWith, withPreferences } from "../location.js";
import { amounts, decimalsOf, grouped, prices, whole } from "../numbers.js";
import { local, seconds } from "../time.js";

const ROWS_MAX = 100;

/** Whether a ticker matches one of a user's patterns. @param {string[]} patterns @param {string} ticker */
export const mayUse = (patterns, ticker) =>
  patterns.some((one) => new RegExp(`^${one.replace(/[^\w*]/g, "\\$&").replaceAll("*", ".*")}$`).test(ticker));

/** @param {Statistics | undefined} row */
function change(row) {
  const percent = Number(row?.change_percent ?? NaN);
  return Number.isNaN(percent) ? "–" : toned(`${percent > 0 ? "+" : ""}${percent.toFixed(2)}%`, percent >= 0);
}

/** @param {string} ticker @param {Session} session @param {boolean} isLive otherwise today's prices are left out */
export function showFinder(ticker, { exchanges, tickers }, isLive) {
  const [search, exchange, own] = [field("search"), field("exchange"), ticker.replace(/.*\./, "")];
  /** @type {Map<string, Statistics & {at: number}>} */
  const statistics = new Map();
  /** @type {Market[] | undefined} */
  let markets;
  let typing = 0;
  exchange.append(...exchanges.map((name) => element("option", {}, name)));
  exchange.value = exchanges.includes(own) ? own : exchanges[0];
  search.value = parameter("q");
  field("contracts").checked = ticker.includes(":");

  /** @param {Market} market */
  function lastOf({ ticker: name, price_increment }) {
    const last = statistics.get(name)?.last;
    if (name !== ticker) return grouped(last, decimalsOf(grouped(price_increment)));
    return element("span", { class: "live-price" }, byId("price").textContent || prices.text(last));
  }

  function draw() {
    const row = statistics.get(ticker);
    const listed = markets?.find((one) => one.ticker === ticker);
    prices.learn([listed?.price_increment, row?.high, row?.low, row?.last].map((text) => text ?? ""));
    amounts.learn([listed?.amount_increment ?? ""]);
    const range = { "24 h change": change(row), "24 h high": prices.text(row?.high), "24 h low": prices.text(row?.low) };
    const volume = row?.volume && `${amounts.text(row.volume)} ${row.base}`;
    if (isLive) fillFigures("statistics", { ...range, "24 h volume": volume, "As of": row && local(row.at).slice(0, 16) });
    // Stands in for the price until a quiet market trades.
    byId("price").dataset.last = row?.last ? prices.text(row.last) : "";
    if (!markets) return;
    /** @param {Market} market */
    const turnover = (market) => Number(statistics.get(market.ticker)?.usd_volume ?? 0);
    const rows = markets.toSorted((a, b) => turnover(b) - turnover(a)).slice(0, ROWS_MAX).map((market) => [
      link(market.ticker.replace(/\.[^.]*$/, ""), urlWith({ ticker: market.ticker }), market.ticker === ticker),
      ...(isLive ? [market.status === "ACTIVE" ? lastOf(market) : market.status.toLowerCase(), change(statistics.get(market.ticker))] : []),
    ]);
    if (markets.length > ROWS_MAX) rows.push([`Search to see ${whole(markets.length - ROWS_MAX)} more`]);
    fillTable("market-list", rows, `No market on ${exchange.value} matches “${search.value}”.`);
  }

  async function find() {
    const query = { text: search.value.trim(), exchange: exchange.value, limit: "10000", contracts: `${field("contracts").checked}` };
    const { rows } = await get("symbols", query);
    if (query.text === search.value.trim() && query.exchange === exchange.value) {
      markets = rows.filter((one) => one.ticker.includes(":") === field("contracts").checked && mayUse(tickers, one.ticker));
      // A platform that has just started may not have listed its contracts yet.
      if (!rows.some((one) => one.ticker.includes(":")) && field("contracts").checked && !query.text) {
        setTimeout(() => attempt("symbols", find), 10_000);
      }
    }
    draw();
  }

  async function loadStatistics() {
    if (!isLive || (!tickers.includes("*") && !tickers.includes(`*.${exchange.value}`))) return;
    const { rows, generated_at } = await get("statistics", { exchange: exchange.value, contracts: `${field("contracts").checked}` });
    for (const row of rows) statistics.set(row.ticker, { ...row, at: seconds(generated_at) });
    draw();
  }

  byId("finder").addEventListener("input", (event) => {
    clearTimeout(typing);
    typing = setTimeout(() => {
      remember({ q: search.value });
      attempt("symbols", find);
      if (event.target !== search) attempt("statistics", loadStatistics);
    }, 200);
  });
  withPreferences(draw);
  poll("symbols", 600, find);
  poll("statistics", 60, loadStatistics);
}
