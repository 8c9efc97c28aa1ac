// The system view.
import { get } from "./api.js";
import { byId, fillFigures, fillTable, poll, toned } from "./dom.js";
import { drawGraphs, showRanges } from "./graphs.js";
import { whole } from "./numbers.js";

/** @param {number | null} count */
const counted = (count) => (count === null ? null : whole(count));

export function show() {
  const range = showRanges();
  poll("system", 2, async () => {
    const report = await get("system").catch((error) => {
      byId("verdict").textContent = "Disconnected: this is the last known state";
      throw error;
    });
    draw(report);
    drawGraphs(report, await get("system-history", { seconds: `${range}` }), range);
  });
}

/** @param {SystemReport} report */
function draw(report) {
  byId("failing").hidden = !report.failures.length;
  fillTable("failures", report.failures.map(({ feed, state, reason }) => [feed, toned(state, false), reason || "–"]), "");
  const failing = report.processes.filter(({ health }) => health !== "ready").map(({ name }) => name);
  const healthy = report.processes.length ? "All processes are ready" : "No process is monitored";
  const faults = report.exchanges.flatMap(({ name, reasons }) => reasons.slice(0, 1).map((reason) => `${name}: ${reason}`));
  const recordings = report.failures.filter(({ state }) => state === "RECORDING");
  if (recordings.length) faults.unshift(`A recording fails: ${recordings[0].feed}`);
  if (failing.length) faults.unshift(`Not ready: ${failing.join(", ")}`);
  byId("verdict").replaceChildren(faults.length ? toned(faults.join(". "), false) : healthy);
  fillFigures("totals", {
    "Running requests": counted(report.unfinished_requests),
    "Waiting for a slot": counted(report.queued_jobs),
    "Busy slots": counted(report.busy_slots),
    "Free slots": counted(report.free_slots),
  });
  const processes = report.processes.map((one) => [one.name, toned(one.health, one.health === "ready"), one.error || one.role]);
  fillTable("processes", processes, "List the processes in the setting status_urls.");
  const exchanges = report.exchanges.map(({ name, tickers, down, lagging, open_gaps, data_age_ms }) => {
    const age = data_age_ms === null ? "idle" : toned(`${(data_age_ms / 1000).toFixed(2)} s`, !lagging && !down);
    return [name, whole(tickers), whole(down), whole(open_gaps), age];
  });
  fillTable("exchanges", exchanges, "No ingestor is answering.");
  const lag = report.lag.map((one) => [one.topic, one.job, one.is_running ? whole(one.records) : toned("stopped", false)]);
  fillTable("lag", lag, "No job has reported its progress.");
}
