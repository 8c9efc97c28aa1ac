// The view Assets: a matrix of all assets and exchanges, a ranking by the spread of funding, or one asset on every exchange.
import { showAsset } from "./assets/asset.js";
import { showMatrix } from "./assets/matrix.js";
import { showRanking } from "./assets/ranking.js";
import { CodePanel } from "./code.js";
import { byId, field, link, onSubmit, patch } from "./dom.js";
import { parameter, urlWith, withPreferences } from "./location.js";

const FUNDING_PERIODS = { "8h": "8 hours", "1d": "a day", "365d": "a year" };
/** The views of all assets. A ranking has `last`. @type {Record<string, {title: string, about: string, last?: string}>} */
const VIEWS = {
  funding: { title: "Funding", about: "The announced rate of each exchange's largest perpetual. Longs pay a positive rate." },
  basis: { title: "Basis", about: "How far each exchange's largest perpetual is above the spot market, or above its index." },
  interest: { title: "Open interest", about: "The open interest on each exchange, in dollars." },
  paid: { title: "Paid in 30 days", about: "The sum of the rates that each exchange's largest perpetual has settled in 30 days." },
  spreads: { title: "Spreads", last: "", about: "The widest difference between the funding rates of two exchanges. Longs pay a positive rate." },
  spreads30d: { title: "Spreads of 30 days", last: "30d", about: "The widest difference between the mean rates that two exchanges have paid in 30 days." },
};

/** @param {Session} session */
export function show({ roles }) {
  const view = Object.hasOwn(VIEWS, parameter("view")) ? parameter("view") : "funding";
  const { about, last } = VIEWS[view];
  const asset = parameter("asset").trim().toUpperCase();
  const period = parameter("funding_period") || "8h";
  const code = new CodePanel(byId("asset-code"));
  const dialog = /** @type {HTMLDialogElement} */ (byId("asset-code-dialog"));
  byId("asset-code-open").onclick = () => dialog.showModal();
  byId("asset-code-close").onclick = () => dialog.close();
  onSubmit("asset-form", async () => location.assign(urlWith({ asset: field("asset-name").value.trim(), include: "" })));
  withPreferences(() => {
    const periods = Object.entries(FUNDING_PERIODS);
    patch(byId("funding-periods"), periods.map(([name, text]) => link(text, urlWith({ funding_period: name }), name === period)));
    byId("all-assets").setAttribute("href", urlWith({ asset: "", include: "", sort: "", order: "" }));
    patch(byId("asset-views"), Object.entries(VIEWS).map(([name, { title }]) => link(title, urlWith({ view: name }), name === view)));
    byId("asset-alert").setAttribute("href", `/triggers?${new URLSearchParams({ on: "funding_spread", asset })}`);
  });
  for (const part of byId("assets").querySelectorAll(asset ? ".of-all" : ".of-one")) part.setAttribute("hidden", "");
  const isMatrix = !asset && last === undefined;
  byId("asset-alert").hidden = !roles.includes("triggers");
  byId("asset-code-open").hidden = isMatrix;
  byId("overview-csv").hidden = byId("matrix-key").hidden = !isMatrix;
  byId("funding-period").hidden = isMatrix && view !== "funding";
  byId("asset-about").textContent = about;
  const shared = { funding_period: period, exclude: parameter("exclude") };
  if (asset) showAsset({ asset, ...shared }, code);
  else if (last === undefined) showMatrix(shared, view);
  else showRanking(shared, code, last);
}
