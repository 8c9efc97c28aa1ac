// One asset: its totals and markets at the time under the pointer, and their charts.
import { get } from "../api.js";
import { byId, element, fillFigures, link, patch, poll } from "../dom.js";
import { momentUrl, parameter, urlWith, withPreferences } from "../location.js";
import { local, seconds } from "../time.js";
import { AssetCharts, lacksFeed } from "./charts.js";
import { swatch } from "./colors.js";
import { coins, marketName, paid, points, price, rate, spread } from "./formats.js";
import { SortedTable } from "./table.js";

/** The interval of each range. @type {Record<string, string>} */
const RANGES = { "15m": "5s", "1h": "15s", "6h": "1m", "1d": "5m", "7d": "1h", "30d": "2h" };

/** @type {AssetCharts} */
export let charts;

/** @param {Record<string, string>} shared @param {import("../code.js").CodePanel} code */
export function showAsset(shared, code) {
  const last = parameter("last") || "1h";
  const given = ["end", "quote", "include", "clock"].filter(parameter).map((name) => [name, parameter(name)]);
  const query = { ...shared, last, every: parameter("every") || (RANGES[last] ?? "5m"), ...Object.fromEntries(given) };
  const table = new SortedTable("asset-table", columns(), "Open interest", Infinity);
  /** All rows of the range, ascending by time. @type {AssetRow[]} */
  let all = [];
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
    const until = all.slice(0, all.indexOf(rows[rows.length - 1]) + 1);
    fillFigures("asset-totals", {
      "Open interest": total(rows, "open_interest"),
      Volume: totalSince(until, "volume"),
      "Longs liquidated": totalSince(until, "long_liquidations"),
      "Shorts liquidated": totalSince(until, "short_liquidations"),
    });
  });
  poll("assets", last.endsWith("d") || query.end ? 900 : 30, async () => {
    await code.show(query, "across-code");
    const { rows, notices } = await get("across", query).catch((error) => {
      charts.show([]);
      throw error;
    });
    all = withFunding(rows);
    charts.show(all);
    const undo = shared.exclude ? [element("li", {}, link("Count the excluded markets again", urlWith({ exclude: "" })))] : [];
    patch(byId("asset-notices"), [...notices.map((text) => element("li", {}, text)), ...undo]);
  });
}

/** Adds the rate that is shown, and the sum of the funding that each market has paid so far. @param {AssetRow[]} rows ascending by time */
function withFunding(rows) {
  /** @type {Map<string, AssetRow>} */
  const previous = new Map();
  for (const row of rows) {
    const before = previous.get(row.ticker);
    const sum = before?.paid_sum ?? null;
    row.shown_rate = row.funding_rate ?? row.settled_funding_rate;
    row.paid_sum = row.funding_paid === null ? sum : (sum ?? 0) + row.funding_paid;
    row.unpaid_steps = (before?.unpaid_steps ?? 0) + Number(row.missing.includes("funding_paid"));
    previous.set(row.ticker, row);
  }
  return rows;
}

/** @param {number} value @param {AssetRow} row */
function fundingText(value, row) {
  if (row.funding_rate !== null) return rate(value);
  const tone = row.missing.includes("funding_rate") ? "warn" : "muted";
  return element("span", { title: "The rate of the last settlement" }, rate(value), element("small", { class: tone }, " settled"));
}

/** @param {number} value @param {AssetRow} row */
function paidText(value, { unpaid_steps }) {
  if (!unpaid_steps) return paid(value);
  return element("span", { class: "warn", title: `Steps whose funding is missing: ${unpaid_steps}` }, `${paid(value)}*`);
}

/** @returns {import("./table.js").Column<AssetRow>[]} */
function columns() {
  /** @param {string} title @param {AssetValue} name @param {(value: number, row: AssetRow) => string | Node} text @param {string} source */
  const column = (title, name, text, source = name) => ({
    title,
    key: (/** @type {AssetRow} */ row) => row[name],
    cell: (/** @type {AssetRow} */ row) => {
      const value = row[name];
      if (value !== null) return text(value, row);
      return row.missing.includes(source) || (name === "price" && lacksFeed(row)) ? element("span", { class: "down" }, "missing") : "–";
    },
  });
  const excluded = (/** @type {string} */ ticker) => [parameter("exclude"), ticker].filter(Boolean).join();
  return [
    { title: "Market", key: (row) => marketName(row.ticker), cell: market },
    column("Price", "price", (value, row) => `${price(value)} ${row.quote}`),
    column("Spread", "spread_bps", spread, "mid"),
    column("Basis", "basis_bps", points),
    column("Funding", "shown_rate", fundingText, "funding_rate"),
    column("Paid", "paid_sum", paidText, "funding_paid"),
    column("Open interest", "open_interest", coins),
    column("Volume", "volume", coins),
    { title: "", key: () => null, cell: (row) => link("Exclude", urlWith({ exclude: excluded(row.ticker) })) },
  ];
}

/** @param {AssetRow} row */
function market(row) {
  const name = link(marketName(row.ticker), momentUrl(row.ticker, row.time, { period: "1m" }));
  const isUnconfirmed = row.evidence === "name";
  const title = isUnconfirmed ? "No price confirms that this market trades the asset" : "What shows that this market trades the asset";
  const evidence = element("small", { class: isUnconfirmed ? "warn" : "muted", title }, ` counts by ${row.evidence}`);
  return element("span", {}, swatch(charts.colorOf(row.ticker)), name, element("span", { class: "warn" }, row.is_diverged ? " diverged" : ""), evidence);
}

/** Returns the sum over the steps in which a value is recorded, with their start. @param {AssetRow[]} rows @param {AssetValue} name */
function totalSince(rows, name) {
  const first = rows.find((row) => row[name] !== null || row.missing.includes(name));
  const since = first ? element("small", { class: "muted" }, `in the steps from ${local(seconds(first.time)).slice(5, 16)}`) : "";
  return element("span", {}, total(rows, name), since);
}

/** @param {AssetRow[]} rows @param {AssetValue} name */
function total(rows, name) {
  const known = rows.filter((row) => row[name] !== null);
  const absent = rows.filter((row) => row.missing.includes(name));
  const text = `${coins(known.reduce((sum, row) => sum + (row[name] ?? 0), 0))} ${rows[0]?.asset}`;
  if (absent.length) {
    const names = [...new Set(absent.map((row) => row.ticker))].map(marketName);
    const lacks = element("small", { title: names.join(", ") }, `lacks ${names[0]}${names.length > 1 ? ` and ${names.length - 1} more` : ""}`);
    return element("span", { class: "down" }, known.length ? `unknown; at least ${text}` : "unknown", lacks);
  }
  if (!known.length) return "not recorded";
  return name.endsWith("liquidations") && known.some((row) => row.is_sample) ? `${text} (a sample)` : text;
}
