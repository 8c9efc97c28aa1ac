// One asset: its totals and markets at the time under the pointer, and their charts.
import { get } from "../api.js";
import { byId, element, fillFigures, link, patch, poll } from "../dom.js";
import { momentUrl, parameter, urlWith, withPreferences } from "../location.js";
import { local, seconds } from "../time.js";
import { AssetCharts } from "./charts.js";
import { coins, marketName, points, price, rate, spread } from "./formats.js";
import { SortedTable } from "./table.js";

/** The interval of each range. @type {Record<string, string>} */
const RANGES = { "15m": "5s", "1h": "15s", "6h": "1m", "1d": "5m", "7d": "30m", "30d": "2h" };

/** @type {AssetCharts} */
export let charts;

/** @param {Record<string, string>} shared @param {import("../code.js").CodePanel} code */
export function showAsset(shared, code) {
  const last = parameter("last") || "1h";
  const given = ["end", "quote", "include", "clock"].filter(parameter).map((name) => [name, parameter(name)]);
  const query = { ...shared, last, every: parameter("every") || (RANGES[last] ?? "5m"), ...Object.fromEntries(given) };
  const table = new SortedTable("asset-table", columns(), 5);
  document.title = `${shared.asset} · Market Relay`;
  byId("asset-title").textContent = shared.asset;
  withPreferences(() => {
    patch(byId("asset-ranges"), Object.keys(RANGES).map((name) => link(name, urlWith({ last: name, every: "" }), name === last)));
  });
  byId("assets").classList.add("charted");
  const frame = byId("asset-frame");
  charts = new AssetCharts((rows, isPointed) => {
    // The table must not shrink under a pointer that is on the charts, or they would move.
    frame.style.minHeight = isPointed ? `${frame.offsetHeight}px` : "";
    // Rows without a value keep this order, so a contract that is missing stays above the spot markets.
    const byType = [...rows].sort((one, other) => Number(other.ticker.includes(":")) - Number(one.ticker.includes(":")));
    table.show(byType, "No market is stored in this range. A new recording needs two minutes.");
    byId("asset-time").textContent = rows.length ? `at ${local(seconds(rows[0].time))}` : "";
    fillFigures("asset-totals", {
      "Open interest": total(rows, "open_interest"),
      [`Volume in ${query.every}`]: total(rows, "volume"),
      "Longs liquidated": total(rows, "long_liquidations"),
      "Shorts liquidated": total(rows, "short_liquidations"),
    });
  });
  poll("assets", last.endsWith("d") || query.end ? 900 : 30, async () => {
    await code.show(query, "across-code");
    const { rows, notices } = await get("across", query).catch((error) => {
      charts.show([]);
      throw error;
    });
    charts.show(rows);
    const undo = shared.exclude ? [element("li", {}, link("Count the excluded markets again", urlWith({ exclude: "" })))] : [];
    patch(byId("asset-notices"), [...notices.map((text) => element("li", {}, text)), ...undo]);
  });
}

/** @returns {import("./table.js").Column<AssetRow>[]} */
function columns() {
  /** @param {string} title @param {AssetValue} name @param {(value: number, row: AssetRow) => string} text @param {string} source */
  const column = (title, name, text, source = name) => ({
    title,
    key: (/** @type {AssetRow} */ row) => row[name],
    cell: (/** @type {AssetRow} */ row) => {
      const value = row[name];
      if (value !== null) return text(value, row);
      return row.missing.includes(source) || name === "price" ? element("span", { class: "down" }, "missing") : "–";
    },
  });
  const excluded = (/** @type {string} */ ticker) => [parameter("exclude"), ticker].filter(Boolean).join();
  return [
    { title: "Market", key: (row) => marketName(row.ticker), cell: market },
    column("Price", "price", (value, row) => `${price(value)} ${row.quote}`),
    column("Spread", "spread_bps", spread, "mid"),
    column("Basis", "basis_bps", points),
    column("Funding", "funding_rate", rate),
    column("Open interest", "open_interest", coins),
    column("Volume", "volume", coins),
    { title: "", key: () => null, cell: (row) => link("Exclude", urlWith({ exclude: excluded(row.ticker) })) },
  ];
}

/** @param {AssetRow} row */
function market(row) {
  const swatch = element("i", { class: "swatch" });
  swatch.style.background = charts.colorOf(row.ticker);
  const name = link(marketName(row.ticker), momentUrl(row.ticker, row.time, { period: "1m" }));
  return element("span", {}, swatch, name, element("span", { class: "warn" }, row.is_diverged ? " diverged" : ""));
}

/** @param {AssetRow[]} rows of one time @param {AssetValue} name */
function total(rows, name) {
  const known = rows.filter((row) => row[name] !== null);
  const absent = rows.filter((row) => row.missing.includes(name));
  const text = `${coins(known.reduce((sum, row) => sum + (row[name] ?? 0), 0))} ${rows[0]?.asset}`;
  if (absent.length) {
    const title = `Missing: ${absent.map((row) => row.ticker).join(", ")}`;
    return element("span", { class: "down", title }, known.length ? `unknown; at least ${text}` : "unknown");
  }
  if (!known.length) return "not recorded";
  return name.endsWith("liquidations") && known.some((row) => row.is_sample) ? `${text} (a sample)` : text;
}
