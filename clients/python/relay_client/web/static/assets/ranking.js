// Ranks the stored assets by the spread of funding between exchanges: of their rates at one time, or of what they paid.
import { get } from "../api.js";
import { byId, element, link, patch, poll } from "../dom.js";
import { parameter, urlWith } from "../location.js";
import { local, seconds } from "../time.js";
import { exchangeColor, swatch } from "./colors.js";
import { filtered } from "./filter.js";
import { exchangeOf, marketName, paid, rate } from "./formats.js";
import { SortedTable } from "./table.js";

/** @type {import("./table.js").Column<FundingSpread>[]} */
const COLUMNS = [
  { title: "Asset", key: (row) => row.asset, cell: (row) => link(row.asset, urlWith({ asset: row.asset, sort: "", order: "" })) },
  { title: "Spread", key: (row) => row.partial_spread, cell: spread },
  { title: "Highest", key: (row) => row.highest_rate, cell: (row) => rateAt(row.highest_rate, row.highest_ticker) },
  { title: "Lowest", key: (row) => row.lowest_rate, cell: (row) => rateAt(row.lowest_rate, row.lowest_ticker) },
  { title: "Markets", key: (row) => row.markets, cell: (row) => `${row.markets}` },
  { title: "Notes", key: (row) => notes(row) || null, cell: (row) => element("span", { class: "warn" }, notes(row)) },
];
/** @type {import("./table.js").Column<FundingSpread>} */
const PAID = { title: "In 30 days", key: (row) => row.paid_spread ?? null, cell: ({ paid_spread: sum }) => (typeof sum === "number" ? paid(sum) : "unknown") };

/** @param {Record<string, string>} shared @param {import("../code.js").CodePanel} code @param {string} last a span, or empty for one time */
export function showRanking(shared, code, last) {
  const columns = last ? [...COLUMNS.slice(0, 2), PAID, ...COLUMNS.slice(2)] : COLUMNS;
  const show = filtered(new SortedTable("asset-table", columns, "Spread"));
  const end = parameter("end");
  const query = { ...shared, ...(last && { last }), ...(end && { [last ? "end" : "at"]: end }) };
  poll("assets", 300, async () => {
    await code.show(query, "funding-spreads-code");
    const { rows, warning } = await get("funding-spreads", query).catch((error) => {
      show([], "No funding rates are shown.");
      throw error;
    });
    show(rows, "");
    patch(byId("overview-notes"), warning ? [element("li", {}, warning)] : []);
    byId("asset-time").textContent = `${last ? "until" : "at"} ${local(seconds(rows[0].time))}`;
    if (!last) await code.show({ ...query, at: rows[0].time }, "funding-spreads-code");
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
  return element("span", {}, swatch(exchangeColor(exchangeOf(ticker))), element("span", { class: "muted" }, marketName(ticker)), ` ${rate(value)}`);
}

/** @param {FundingSpread} row */
function notes({ absent, diverged, left_out, by_name }) {
  const lists = { missing: absent, diverged, "left out": left_out, "no price confirms": by_name };
  const named = Object.entries(lists).filter(([, tickers]) => tickers.length);
  return named.map(([what, tickers]) => `${what}: ${tickers.map(marketName).join(", ")}`).join(" · ");
}
