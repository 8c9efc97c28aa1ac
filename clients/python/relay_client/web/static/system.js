// The system view.
import { get } from "./api.js";
import { byId, element, fillFigures, fillTable, poll, toned } from "./dom.js";
import { drawGraphs, showRanges } from "./graphs.js";
import { bytes, memory, whole } from "./numbers.js";

/** The newest rate is no longer the present one after this long. */
const RATE_SECONDS = 120;
const ONLY_UP = "known under relay up";

/** @param {number | null} count */
const counted = (count) => (count === null ? null : whole(count));

/** @param {Session} session */
export function show({ roles }) {
  const range = showRanges();
  /** Of the data files, where no data folder tells the size. @type {number | null} */
  let listedBytes = null;
  let isListing = false;
  poll("system", 2, async () => {
    const report = await get("system").catch((error) => {
      drawVerdict("Disconnected: this is the last known state", "down");
      throw error;
    });
    const [points, recent] = await Promise.all([range, RATE_SECONDS].map((last) => get("system-history", { seconds: `${last}` })));
    if (report.archive_bytes === null && !isListing && roles.includes("read")) {
      isListing = true;
      poll("size", 300, async () => void (listedBytes = (await get("inventory", { days: "1" })).size_bytes));
    }
    drawVerdict(...verdictOf(report));
    drawTotals(report, recent.at(-1), report.archive_bytes ?? listedBytes);
    drawDetails(report);
    drawGraphs(report, points, range);
  });
}

/** @param {string} text @param {string} tone */
function drawVerdict(text, tone) {
  byId("verdict").textContent = text;
  byId("verdict").className = tone;
}

/** Returns the words, and their tone. @param {SystemReport} report @returns {[string, string]} */
export function verdictOf({ processes, exchanges, failures, lag, disk_warning }) {
  const failing = processes.filter(({ health }) => health !== "ready").map(({ title }) => title);
  const recording = failures.find(({ state }) => state === "RECORDING");
  const stopped = [...new Set(lag.filter((one) => !one.is_running).map(({ topic }) => topic))];
  const faults = [
    ...(failing.length ? [`Not ready: ${failing.join(", ")}`] : []),
    ...(recording ? [`A recording fails: ${recording.feed}`] : []),
    ...(stopped.length ? [`No job reads ${stopped.join(", ")}`] : []),
    ...exchanges.flatMap(({ name, reasons }) => reasons.slice(0, 1).map((reason) => `${name}: ${reason}`)),
    ...(disk_warning ? [disk_warning[0].toUpperCase() + disk_warning.slice(1)] : []),
  ];
  if (faults.length) return [faults.join(". "), "down"];
  const down = exchanges.reduce((sum, one) => sum + one.down, 0);
  if (down) return [`All processes are ready, but ${down === 1 ? "a feed is" : `${whole(down)} feeds are`} not live`, "warn"];
  return processes.length ? ["All processes are ready", "up"] : ["No process is monitored", "muted"];
}

/** @param {SystemReport} report @param {SystemPoint | undefined} newest @param {number | null} archiveBytes */
function drawTotals({ disk, memory_bytes, memory_bytes_max }, newest, archiveBytes) {
  const figure = (/** @type {string | null} */ value, note = "") => element("span", {}, element("strong", {}, value ?? "–"), note);
  const rows = counted(newest?.rows_per_second ?? null);
  const growth = disk?.growth_bytes_per_day ?? null;
  const days = growth === null ? null : disk?.days_left === null ? "not filling" : whole(disk?.days_left ?? 0);
  const trend = growth === null ? "; known after an hour" : growth > 0 ? `, ${bytes(growth)} less a day` : "";
  fillFigures("totals", {
    "Messages a second": figure(counted(newest?.messages_per_second ?? null), rows ? `${rows} rows stored a second` : ""),
    Archive: figure(archiveBytes === null ? null : bytes(archiveBytes), archiveBytes === null ? "" : "on disk, with metadata and replaced files"),
    "Days of disk left": figure(days, disk ? `${bytes(disk.free_bytes)} free${trend}` : ONLY_UP),
    Memory: figure(memory_bytes === null ? null : memory(memory_bytes), memory_bytes_max ? `of ${memory(memory_bytes_max)}` : ONLY_UP),
  });
}

/** @param {SystemReport} report */
function drawDetails(report) {
  byId("failing").hidden = !report.failures.length;
  fillTable("failures", report.failures.map(({ feed, state, reason }) => [feed, toned(state, false), reason || "–"]), "");
  byId("spark-ui").hidden = !report.spark_ui;
  byId("spark-ui-link").setAttribute("href", report.spark_ui ?? "");
  fillFigures("slots", {
    "Running requests": counted(report.unfinished_requests),
    "Waiting for a slot": counted(report.queued_jobs),
    "Busy slots": counted(report.busy_slots),
    "Free slots": counted(report.free_slots),
  });
  const processes = report.processes.map(({ title, health, memory_bytes, error, role }) =>
    [title, toned(health, health === "ready"), memory_bytes ? memory(memory_bytes) : "–", error || role]);
  fillTable("processes", processes, "List the processes in the setting status_urls.");
  const exchanges = report.exchanges.map(({ name, tickers, down, lagging, open_gaps, data_age_ms }) => {
    const age = data_age_ms === null ? "idle" : toned(`${(data_age_ms / 1000).toFixed(2)} s`, !lagging && !down);
    return [name, whole(tickers), whole(down), whole(open_gaps), age];
  });
  fillTable("exchanges", exchanges, "No ingestor is answering.");
  const lag = report.lag.map((one) => [one.topic, one.job, one.is_running ? whole(one.records) : toned("stopped", false)]);
  fillTable("lag", lag, "No job has reported its progress.");
}
