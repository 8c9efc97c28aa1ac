// The data view: a calendar of what is stored, a chosen range, the fetches and the recordings.
import { Calendar } from "./data/calendar.js";
import { field, onSubmit, poll } from "./dom.js";
import { parameter, remember } from "./location.js";
import { chooseRange, refreshSpans, showRange } from "./data/range.js";
import { showFetches } from "./data/fetches.js";
import { showRecordings } from "./data/recordings.js";

/** @param {Session} session */
export function show({ roles }) {
  const calendar = new Calendar(chooseRange);
  field("data-tickers").value = parameter("tickers");
  onSubmit("data-filter", async () => {
    remember({ tickers: field("data-tickers").value.trim(), within: "", day: "" });
    calendar.pager.offset = 0;
    await calendar.draw();
  });
  showRange(roles.includes("submit"), () => calendar.draw());
  poll("inventory", 15, () => calendar.refresh());
  poll("spans", 15, refreshSpans);
  if (roles.includes("submit")) showFetches();
  if (roles.includes("admin")) showRecordings();
}
