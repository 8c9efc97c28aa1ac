// Ranks the stored assets by the spread of funding between exchanges.
import { get } from "../api.js";
import { byId, element, link, poll } from "../dom.js";
import { parameter, urlWith } from "../location.js";
import { local, seconds } from "../time.js";
import { marketName, rate } from "./formats.js";
import { SortedTable } from "./table.js";

/** @type {import("./table.js").Column<FundingSpread>[]} */
const COLUMNS = [
  { title: "Asset", key: (row) => row.asset, cell: (row) => link(row.asset, urlWith({ asset: row.asset })) },
  { title: "Spread", key: (row) => row.partial_spread, cell: spread },
  { title: "Highest", key: (row) => row.highest_rate, cell: (row) => rateAt(row.highest_rate, row.highest_ticker) },
  { title: "Lowest", key: (row) => row.lowest_rate, cell: (row) => rateAt(row.lowest_rate, row.lowest_ticker) },
  { title: "Markets", key: (row) => row.markets, cell: (row) => `${row.markets}` },
  { title: "Notes", key: (row) => notes(row) || null, cell: (row) => element("span", { class: "warn" }, notes(row)) },
];

/** @param {Record<string, string>} shared @param {import("../code.js").CodePanel} code */
export function showOverview(shared, code) {
  const table = new SortedTable("asset-table", COLUMNS, 1);
  const query = { ...shared, ...(parameter("end") && { at: parameter("end") }) };
  byId("asset-title").textContent = "Funding spreads";
  poll("assets", 300, async () => {
    await code.show(query, "funding-spreads-code");
    const { rows } = await get("funding-spreads", query).catch((error) => {
      table.show([], "No funding rates are shown.");
      throw error;
    });
    table.show(rows, "");
    byId("asset-time").textContent = `at ${local(seconds(rows[0].time))}`;
    await code.show({ ...query, at: rows[0].time }, "funding-spreads-code");
  });
}

/** @param {FundingSpread} row */
function spread(row) {
  if (row.spread !== null) return element("strong", {}, rate(row.spread));
  if (row.partial_spread !== null) return element("span", { class: "warn" }, `at least ${rate(row.partial_spread)}`);
  return element("span", { class: "muted" }, row.absent.length ? "unknown" : "needs two exchanges");
}

/** @param {number | null} value @param {string | null} ticker */
function rateAt(value, ticker) {
  if (value === null || ticker === null) return "–";
  return element("span", {}, element("span", { class: "muted" }, marketName(ticker)), ` ${rate(value)}`);
}

/** @param {FundingSpread} row */
function notes({ absent, diverged, left_out }) {
  const named = Object.entries({ missing: absent, diverged, "left out": left_out }).filter(([, tickers]) => tickers.length);
  return named.map(([what, tickers]) => `${what}: ${tickers.map(marketName).join(", ")}`).join(" · ");
}
