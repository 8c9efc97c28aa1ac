// The system view.
import { get } from "./api.js";
import { byId, element, fillFigures, fillTable, poll, toned } from "./dom.js";
import { bytes, whole } from "./numbers.js";
import { area } from "./plot.js";
import { now } from "./time.js";

const SAMPLES_MAX = 150;
/** The reports since the page was opened. @type {{at: number, report: SystemReport}[]} */
const samples = [];

export function show() {
  poll("system", 2, () => get("system").then(draw, (error) => {
    byId("verdict").textContent = "Disconnected: this is the last known state";
    throw error;
  }));
}

/** @param {SystemReport} report */
function draw(report) {
  samples.push({ at: now(), report });
  samples.splice(0, samples.length - SAMPLES_MAX);
  drawGraphs(report);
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
    "Running requests": report.unfinished_requests?.toString(),
    "Waiting for a slot": report.queued_jobs?.toString(),
    "Busy slots": report.busy_slots?.toString(),
    "Free slots": report.free_slots?.toString(),
  });
  const processes = report.processes.map((one) => [one.name, toned(one.health, one.health === "ready"), one.error || one.role]);
  fillTable("processes", processes, "List the processes in the setting status_urls.");
  const exchanges = report.exchanges.map(({ name, tickers, down, lagging, open_gaps, data_age_ms }) => {
    const age = data_age_ms === null ? "idle" : toned(`${(data_age_ms / 1000).toFixed(2)} s`, !lagging && !down);
    return [name, `${tickers}`, `${down}`, `${open_gaps}`, age];
  });
  fillTable("exchanges", exchanges, "No ingestor is answering.");
  const lag = report.lag.map((one) => [one.topic, one.job, one.is_running ? `${one.records}` : toned("stopped", false)]);
  fillTable("lag", lag, "No job has reported its progress.");
}

/** A counter that falls belongs to a restarted process. @param {"messages" | "rows"} name */
const rates = (name) => samples.slice(1).map(({ at, report }, index) => {
  const before = samples[index];
  return Math.max(0, (report[name] ?? 0) - (before.report[name] ?? Infinity)) / (at - before.at);
});

/** @param {string} title @param {string} value @param {number[]} values @param {number} top */
function graph(title, value, values, top = 1.1 * Math.max(1, ...values)) {
  const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  const attributes = { class: "graph", viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": "true" };
  for (const [name, text] of Object.entries(attributes)) svg.setAttribute(name, text);
  svg.append(area(values.map((one, at) => [at / Math.max(1, values.length - 1), one / top]), ""));
  return element("section", { class: "panel" }, element("span", { class: "muted" }, title), element("strong", {}, value), svg);
}

/** @param {SystemReport} report */
function drawGraphs({ disk }) {
  const [messages, rows] = [rates("messages"), rates("rows")];
  const newest = (/** @type {number[]} */ values) => {
    // Rows are committed in batches, so one sample alone would jump.
    const last = values.slice(-5);
    return last.length ? whole(last.reduce((sum, one) => sum + one) / last.length) : "–";
  };
  const graphs = [graph("Messages a second", newest(messages), messages), graph("Rows stored a second", newest(rows), rows)];
  if (disk) {
    const used = samples.map(({ report }) => (report.disk ? report.disk.total_bytes - report.disk.free_bytes : 0));
    const days = disk.growth_bytes_per_day === null ? "not known yet" : disk.days_left === null ? "not filling" : whole(disk.days_left);
    graphs.push(
      graph(`Disk used, of ${bytes(disk.total_bytes)}`, bytes(disk.total_bytes - disk.free_bytes), used, disk.total_bytes),
      graph("Days of disk left", days, samples.map(({ report }) => report.disk?.days_left ?? 0)),
    );
  }
  byId("graphs").replaceChildren(...graphs);
}
