// The running and waiting fetches, each with a button that cancels it.
import { get, send } from "../api.js";
import { attempt, byId, element, poll } from "../dom.js";
import { choiceOf, nameOf } from "../kinds.js";
import { whole } from "../numbers.js";
import { PagedTable } from "../pager.js";

const PURPOSES = { request: "request", repair: "repair", update: "update", backfill: "back-fill" };

/** @type {PagedTable<PendingFetch>} */
let table;

export function showFetches() {
  table = new PagedTable("fetch-list", fetchRow, "Nothing is being fetched.");
  byId("fetches").hidden = false;
  poll("fetches", 5, draw);
}

async function draw() {
  table.show(await get("fetches"));
}

/** @param {PendingFetch} one */
function fetchRow(one) {
  const data = nameOf(choiceOf(one));
  const cancel = element("button", { "aria-label": `Cancel ${data} of ${one.name}`, "data-id": one.fetch_id }, "Cancel");
  const path = `fetches?${new URLSearchParams({ name: one.fetch_id })}`;
  cancel.onclick = () => attempt("cancel-fetch", () => send("DELETE", path).then(draw));
  const range = one.start && one.end ? `${minute(one.start)} to ${minute(one.end)}` : "–";
  const done = one.progress === null ? "–" : `${Math.floor(one.progress * 1000) / 10}%`;
  const state = one.reason ? `${one.state}: ${one.reason}` : one.state;
  return [one.name, `${data}, ${PURPOSES[one.purpose]}`, range, done, timeLeft(one.seconds_left), state, cancel];
}

/** @param {string} time */
const minute = (time) => time.slice(0, 16).replace("T", " ");

/** @param {number | null} seconds */
function timeLeft(seconds) {
  if (seconds === null) return "–";
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7200 ? `${whole(seconds / 60)} min` : `${whole(seconds / 3600)} h`;
}
