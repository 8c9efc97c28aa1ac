// The overview: a row for each asset, with its own figures and one value on each exchange.
import { get } from "../api.js";
import { byId, element, link, patch, poll, toned } from "../dom.js";
import { parameter, urlWith } from "../location.js";
import { local, seconds } from "../time.js";
import { exchangeColor, swatch } from "./colors.js";
import { assetsOf, leading, mean, offers, ofLargest, total, widest } from "./figures.js";
import { filtered } from "./filter.js";
import { change, dollars, marketName, paid, points, price, rate } from "./formats.js";
import { SortedTable } from "./table.js";

/** @typedef {import("./figures.js").Asset} Asset */
/** @typedef {import("./figures.js").Figure} Figure */
/** @typedef {import("./table.js").Column<Asset>} Column */
/** @typedef {{name: MarketValue, noun: string, text: (value: number) => string, isSum?: boolean}} Shown */

/** @type {Record<string, Shown>} */
const VALUES = {
  funding: { name: "funding_rate", noun: "funding rate", text: rate },
  basis: { name: "basis_bps", noun: "basis", text: points },
  interest: { name: "open_interest_value", noun: "open interest", text: dollars, isSum: true },
  paid: { name: "funding_paid_30d", noun: "funding of 30 days", text: paid },
};
/** The figures of each asset, by the title of their column. @type {Record<string, Shown>} */
const FIGURES = {
  "Volume 24 h": { name: "quote_volume_24h", noun: "volume", text: dollars, isSum: true },
  "Open interest": VALUES.interest,
  "Paid 7 d": { name: "funding_paid_7d", noun: "funding of 7 days", text: paid },
  "Paid 30 d": VALUES.paid,
};
const NAMES_MAX = 6;
const EITHER = new Intl.ListFormat("en-GB", { type: "disjunction" });

/** @param {Record<string, string>} shared @param {string} view */
export function showMatrix(shared, view) {
  const shown = VALUES[view];
  const table = new SortedTable("asset-table", assetColumns(shown), "Open interest");
  const show = filtered(table);
  const query = { ...shared, ...(parameter("end") && { at: parameter("end") }) };
  let warning = "";
  byId("assets").classList.add("matrix");
  byId("overview-csv").setAttribute("href", `/api/overview?${new URLSearchParams({ ...query, format: "csv" })}`);
  table.onDraw = (assets) => {
    const notes = [...assets.flatMap((asset) => notesOn(asset, shown)), warning].filter(Boolean);
    patch(byId("overview-notes"), notes.map((text) => element("li", {}, text)));
  };
  poll("assets", query.at ? 900 : 60, async () => {
    const answer = await get("overview", query).catch((error) => {
      warning = "";
      show([], "No asset is shown.");
      throw error;
    });
    warning = answer.warning;
    table.setColumns([...assetColumns(shown), ...exchangeColumns(answer.rows, shown)]);
    show(assetsOf(answer.rows), "No market is stored at this time.");
    byId("asset-time").textContent = answer.rows.length ? `at ${local(seconds(answer.rows[0].time))}` : "";
  });
}

/** @param {Shown} shown @returns {Column[]} */
function assetColumns(shown) {
  const figures = Object.entries(FIGURES).map(([title, one]) => figureColumn(title, one, (markets) => figureOf(markets, one)));
  const spread = figureColumn("Spread", { ...shown, isSum: true }, (markets) => widest(markets, shown.name));
  return [
    { title: "Asset", key: ({ asset }) => asset, cell: ({ asset }) => link(asset, urlWith({ asset, sort: "", order: "" })) },
    leadingColumn("Price", "price", price),
    leadingColumn("24 h", "price_change_24h", (value) => toned(change(value), value >= 0)),
    ...figures,
    ...(shown.isSum ? [] : [spread]),
  ];
}

/** @param {MarketRow[]} markets @param {Shown} shown */
const figureOf = (markets, { name, isSum }) => (isSum ? total(markets, name) : mean(markets, name));

/** @param {string} title @param {MarketValue} name @param {(value: number) => string | Node} text @returns {Column} */
function leadingColumn(title, name, text) {
  const key = (/** @type {Asset} */ { markets }) => leading(markets, name);
  return { title, key, cell: (asset) => (key(asset) === null ? element("span", { class: "down" }, "missing") : text(Number(key(asset)))) };
}

/** @param {string} title @param {Shown} shown @param {(markets: MarketRow[]) => Figure} figure @returns {Column} */
const figureColumn = (title, shown, figure) => ({
  title,
  key: ({ markets }) => figure(markets).value,
  cell: ({ markets }) => figureText(figure(markets), shown),
});

/** A sum that lacks a market is a lower bound. Any other such figure has an asterisk. @param {Figure} figure @param {Shown} shown */
function figureText({ value, lacks }, { text, isSum }) {
  if (!lacks.length) return value === null ? element("span", { class: "muted" }, "–") : element("span", {}, text(value));
  const title = `Lacks ${lacks.map(marketName).join(", ")}`;
  if (value === null) return element("span", { class: "down", title }, "missing");
  return element("span", { class: "warn", title }, isSum ? `≥ ${text(value)}` : `${text(value)}*`);
}

/** Returns a column for each exchange that offers the value, in the same order in every view. @param {MarketRow[]} rows @param {Shown} shown */
function exchangeColumns(rows, shown) {
  const { name, text, isSum } = shown;
  const exchanges = [...new Set(rows.filter((row) => offers(row, name)).map((row) => row.exchange))].sort();
  const sizes = rows.flatMap((row) => row[name] ?? []).map(Math.abs).sort((one, other) => one - other);
  // One extreme value must not leave all other cells pale.
  const strong = sizes[Math.floor(sizes.length * 0.95)] || 1;
  return exchanges.map((exchange) => {
    const own = (/** @type {Asset} */ { markets }) => markets.filter((row) => row.exchange === exchange && offers(row, name));
    const figure = (/** @type {Asset} */ asset) => (isSum ? total : ofLargest)(own(asset), name);

    /** @param {Asset} asset */
    function cell(asset) {
      const made = figureText(figure(asset), shown);
      const { value } = figure(asset);
      const markets = own(asset);
      made.classList.add("heat");
      made.title = markets.map((row) => `${row.ticker}: ${row[name] === null ? "missing" : text(row[name])}`).join("\n");
      if (unconfirmed(asset, markets).length) made.append(" ?");
      if (value === null) return made;
      const whole = isSum ? (total(asset.markets, name).value || 1) : strong;
      const tone = isSum ? "accent" : value < 0 ? "down" : "up";
      made.style.background = `color-mix(in srgb, var(--${tone}) ${Math.round(32 * Math.min(1, Math.abs(value) / whole))}%, transparent)`;
      return made;
    }

    return { title: exchange, mark: swatch(exchangeColor(exchange)), key: (/** @type {Asset} */ asset) => figure(asset).value, cell };
  });
}

/** Returns those of some markets that count only by their name. A single market needs no evidence. @param {Asset} asset @param {MarketRow[]} markets */
const unconfirmed = (asset, markets) => (asset.markets.length > 1 ? markets.filter((row) => row.evidence === "name") : []);

/** Says in words what the marks in an asset's row stand for, because a phone shows no tooltip. @param {Asset} asset @param {Shown} shown */
function notesOn(asset, shown) {
  /** The figures that lack the same markets. @type {Map<string, string[]>} */
  const lacking = new Map();
  for (const one of new Set([...Object.values(FIGURES), shown])) {
    const names = listed(figureOf(asset.markets, one).lacks);
    if (names) lacking.set(names, [...(lacking.get(names) ?? []), one.noun]);
  }
  const notes = [...lacking].map(([names, nouns]) => `no ${EITHER.format(nouns)} from ${names}`);
  const doubts = { "no price confirms": unconfirmed(asset, asset.markets), "far from the other prices:": asset.markets.filter((row) => row.is_diverged) };
  for (const [words, markets] of Object.entries(doubts)) {
    if (markets.length) notes.push(`${words} ${listed(markets.map((row) => row.ticker))}`);
  }
  return notes.length ? [`${asset.asset}: ${notes.join("; ")}.`] : [];
}

/** @param {string[]} tickers */
function listed(tickers) {
  const more = tickers.length > NAMES_MAX ? ` and ${tickers.length - NAMES_MAX} more` : "";
  return tickers.slice(0, NAMES_MAX).map(marketName).join(", ") + more;
}
