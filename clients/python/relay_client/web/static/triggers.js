// The triggers view.
import { get, send, subscribe } from "./api.js";
import { attempt, byId, element, field, fillTable, onSubmit, poll } from "./dom.js";
import { marketOf, offerNotifications, onFirings, timeOf } from "./firings.js";
import { parameter } from "./location.js";
import { Format, grouped, typedPrice } from "./numbers.js";
import { local, seconds } from "./time.js";

/** @param {string} id */
const shortId = (id) => element("code", { title: id }, id.slice(0, 8));

const typedTicker = () => field("alert-ticker").value.trim().toUpperCase();
let following = new AbortController();

/** @param {Session} session */
export function show({ roles }) {
  field("alert-ticker").value = parameter("ticker");
  if (roles.includes("subscribe")) {
    field("alert-ticker").onchange = followPrice;
    followPrice();
  }
  offerNotifications();
  onFirings((firings) => fillTable("firing-list", firings.slice(0, 100).map(firingRow), "Nothing has fired recently."));
  onSubmit("alert", async () => {
    const price = typedPrice(field("alert-price").value);
    field("create").disabled = true;
    await send("POST", "triggers", {
      ticker: typedTicker(),
      price,
      direction: field("alert-direction").value,
      one_shot: field("alert-repeat").value === "once",
    }).finally(() => (field("create").disabled = false));
    field("alert-price").value = "";
    await refresh();
  });
  poll("triggers", 2, refresh);
  poll("events", 2, async () => fillTable("event-list", (await get("events")).map(eventRow), "No events are stored."));
}

/** Shows the last price of the form's market. */
function followPrice() {
  following.abort();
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
  fillTable("trigger-list", (await get("triggers")).map(triggerRow), "No trigger is active. Create a price alert above.");
}

/** @param {Trigger} trigger */
function triggerRow({ trigger_id, pattern: words, one_shot, cooldown_ms, expires_at }) {
  const pattern = words.replace(/(?<= )\d{4,}(\.\d+)?(?=$|[ ,;)])/g, (number) => grouped(number));
  const cancel = element("button", { "aria-label": `Cancel ${pattern}` }, "Cancel");
  cancel.onclick = () => attempt("alert", () => send("DELETE", `triggers/${trigger_id}`).then(refresh));
  const rule = one_shot ? "once" : cooldown_ms ? `at most every ${grouped(`${cooldown_ms / 1000}`)} s` : "on every match";
  return [shortId(trigger_id), pattern, expires_at ? `${rule}, until ${local(seconds(expires_at))}` : rule, cancel];
}

/** @param {Firing} firing */
function firingRow(firing) {
  return [shortId(firing.trigger_id), timeOf(firing), marketOf(firing), grouped(firing.matched.at(-1)?.price)];
}

/** @param {UserEvent} event */
function eventRow({ time, type, acknowledged, payload }) {
  return [local(seconds(time)), type, acknowledged ? "read" : "new", element("code", { class: "payload" }, payload)];
}
