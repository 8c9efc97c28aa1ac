// The triggers view.
import { get, send, subscribe } from "./api.js";
import { attempt, byId, element, field, fillTable, link, onSubmit, poll } from "./dom.js";
import { marketOf, momentOf, offerNotifications, onFirings } from "./firings.js";
import { momentUrl, parameter } from "./location.js";
import { Format, decimalsOf, fromUnits, grouped, toUnits, typedPrice } from "./numbers.js";
import { PagedTable } from "./pager.js";
import { local, seconds } from "./time.js";

/** @param {string} id */
const shortId = (id) => element("code", { title: id }, id.slice(0, 8));

/** What the form can watch. @type {Record<string, {subject: string, example: string, unit: string, note: string}>} */
const WATCHED = {
  price: { subject: "Market", example: "BTC/USDT.BINANCE", unit: "Price", note: "" },
  funding_spread: {
    subject: "Asset", example: "BTC", unit: "Percent for 8 hours",
    note: "The widest difference between two exchanges, among the asset's recorded perpetuals.",
  },
  basis_bps: { subject: "Contract", example: "BTC/USDT:USDT.BINANCE", unit: "Basis points", note: "The mark price against the index price." },
};

const typedTicker = () => field("alert-ticker").value.trim().toUpperCase();
let following = new AbortController();
/** Both are undefined until they have been read. @type {Firing[] | undefined} */
let firings;
/** @type {UserEvent[] | undefined} */
let events;

/** @param {Session} session */
export function show({ roles }) {
  field("alert-ticker").value = parameter(parameter("on") === "funding_spread" ? "asset" : "ticker");
  if (Object.hasOwn(WATCHED, parameter("on"))) field("alert-on").value = parameter("on");
  field("alert-on").onchange = field("alert-ticker").onchange = () => describeForm(roles.includes("subscribe"));
  describeForm(roles.includes("subscribe"));
  offerNotifications();
  onFirings((recent) => {
    firings = recent;
    drawFirings();
  });
  onSubmit("alert", async () => {
    const price = typedLevel();
    field("create").disabled = true;
    const answer = await send("POST", "triggers", {
      on: field("alert-on").value,
      ticker: typedTicker(),
      price,
      direction: field("alert-direction").value,
      one_shot: field("alert-repeat").value === "once",
    }).finally(() => (field("create").disabled = false));
    const { warning } = await answer.json();
    byId("alert-warning").textContent = `The alert is active, but ${warning}.`;
    byId("alert-warning").hidden = !warning;
    field("alert-price").value = "";
    await refresh();
  });
  poll("triggers", 2, refresh);
  const eventTable = new PagedTable("event-list", eventRow, "No events are stored.");
  poll("events", 2, async () => {
    events = await get("events");
    eventTable.show(events);
    drawFirings();
  });
}

/** @param {boolean} maySubscribe */
function describeForm(maySubscribe) {
  const { subject, example, unit, note } = WATCHED[field("alert-on").value];
  byId("alert-subject").textContent = subject;
  byId("alert-unit").textContent = unit;
  byId("alert-now").textContent = note;
  field("alert-ticker").placeholder = example;
  following.abort();
  if (maySubscribe && field("alert-on").value === "price") followPrice();
}

/** Returns the level as the API takes it. A basis may be negative, and a spread is typed in percent. */
function typedLevel() {
  const typed = field("alert-price").value.trim();
  const watched = field("alert-on").value;
  if (watched === "basis_bps" && typed.startsWith("-")) return `-${typedPrice(typed.slice(1))}`;
  const level = typedPrice(typed);
  return watched === "funding_spread" ? fromUnits(toUnits(level, decimalsOf(level)), decimalsOf(level) + 2) : level;
}

/** Shows the last price of the form's market. */
function followPrice() {
  following = new AbortController();
  const ticker = typedTicker();
  const format = new Format();
  const say = (/** @type {string} */ text) => (byId("alert-now").textContent = text);
  if (!/^[^|*]+\/[^|*]+\.\w+$/.test(ticker)) return say("");

  /** @param {Update} update */
  function apply(update) {
    if (update.type === "tick" && !update.backfill) {
      format.learn([update.price]);
      say(`Last price: ${format.text(update.price)} at ${local(seconds(update.time)).slice(11)}`);
    } else if (update.type === "error") say(`No price: ${update.message}`);
  }

  say("Waiting for the next trade…");
  subscribe([ticker], (updates) => updates.forEach(apply), () => say("No price: not connected."), following.signal);
}

async function refresh() {
  fillTable("trigger-list", (await get("triggers")).map(triggerRow), "No trigger is active. Create an alert above.");
}

/** @param {Trigger} trigger */
function triggerRow({ trigger_id, pattern: words, one_shot, cooldown_ms, expires_at }) {
  const pattern = words.replace(/(?<= )\d{4,}(\.\d+)?(?=$|[ ,;)])/g, (number) => grouped(number));
  const cancel = element("button", { "aria-label": `Cancel ${pattern}` }, "Cancel");
  cancel.onclick = () => attempt("alert", () => send("DELETE", `triggers/${trigger_id}`).then(refresh));
  const rule = one_shot ? "once" : cooldown_ms ? `at most every ${grouped(`${cooldown_ms / 1000}`)} s` : "on every match";
  return [shortId(trigger_id), pattern, expires_at ? `${rule}, until ${local(seconds(expires_at))}` : rule, cancel];
}

/** The web server follows only the triggers that it has seen registered. One that has ended before is known by its event. */
function drawFirings() {
  const followed = (firings ?? []).map((firing) => ({ ...firing, price: firing.matched.at(-1)?.price }));
  const known = new Set(followed.map(({ trigger_id, fired_at }) => `${trigger_id} ${fired_at}`));
  const told = (events ?? []).flatMap(({ described: { alert, ticker, at } }) =>
    (alert && ticker && at && !known.has(`${alert.trigger_id} ${at}`) ? [{ ...alert, ticker, fired_at: at }] : []));
  const newest = [...followed, ...told].sort((a, b) => seconds(b.fired_at) - seconds(a.fired_at)).slice(0, 100);
  const rows = newest.map((one) => [momentOf(one), marketOf(one), grouped(one.price), element("span", {}, shortId(one.trigger_id), ` ${one.pattern}`)]);
  fillTable("firing-list", rows, firings && events ? "Nothing has fired recently." : "Loading…");
}

/** @param {UserEvent} event */
function eventRow({ time, acknowledged, described: { title, text, is_problem, ticker, at } }) {
  const words = element("p", {}, element("strong", { class: is_problem ? "down" : "" }, `${title}.`), ` ${text} `);
  if (ticker && at) words.append(link("See that time", momentUrl(ticker, at)));
  return [local(seconds(time)), words, acknowledged ? "read" : "new"];
}
