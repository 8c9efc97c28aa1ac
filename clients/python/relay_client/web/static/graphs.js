// The graphs of the system view.
import { byId, element, link, patch } from "./dom.js";
import { parameter, urlWith, withPreferences } from "./location.js";
import { bytes, roundStep, whole } from "./numbers.js";
import { area } from "./plot.js";
import { local, now, seconds } from "./time.js";

/** @type {Record<string, number>} */
const RANGES = { "15m": 900, "1h": 3600, "6h": 21_600, "24h": 86_400 };

/** Shows the choice of ranges, and returns the chosen one in seconds. */
export function showRanges() {
  const chosen = Object.hasOwn(RANGES, parameter("last")) ? parameter("last") : "15m";
  withPreferences(() => patch(byId("ranges"), Object.keys(RANGES).map((last) => link(last, urlWith({ last }), last === chosen))));
  return RANGES[chosen];
}

/** @param {SystemReport} report @param {SystemPoint[]} points @param {number} range in seconds */
export function drawGraphs({ disk }, points, range) {
  // The points have the server's time, which the browser's clock may be behind.
  const end = Math.max(now(), ...points.map(({ time }) => seconds(time)));
  const times = [end - range, end - range / 2, end].map((time) => element("span", {}, local(time).slice(11, 16)));

  /**
   * @param {string} title @param {Exclude<keyof SystemPoint, "time">} name @param {(value: number) => string} format
   * @param {{value?: string, top?: number}} [given]
   */
  function graph(title, name, format, { value, top } = {}) {
    const newest = points.at(-1)?.[name] ?? null;
    const highest = top ?? 2 * roundStep(Math.max(1, ...points.map((point) => (point[name] ?? 0) / 2)));
    /** An unknown value interrupts the graph. @type {[number, number][][]} */
    const runs = [[]];
    for (const point of points) {
      const figure = point[name];
      if (figure === null) runs.push([]);
      else runs[runs.length - 1].push([1 - (end - seconds(point.time)) / range, figure / highest]);
    }
    const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
    const attributes = { class: "graph", viewBox: "0 0 1 1", preserveAspectRatio: "none", "aria-hidden": "true" };
    for (const [attribute, text] of Object.entries(attributes)) svg.setAttribute(attribute, text);
    svg.append(...runs.filter((run) => run.length).map((run) => area(run, "")));
    const figures = element("div", { class: "y" }, ...[highest, highest / 2, 0].map((one) => element("span", {}, format(one))));
    const axes = element("div", { class: "axes muted" }, figures, svg, element("div", { class: "x" }, ...times.map((one) => one.cloneNode(true))));
    const headline = element("strong", {}, value ?? (newest === null ? "–" : format(newest)));
    return element("section", { class: "panel" }, element("span", { class: "muted" }, title), headline, axes);
  }

  const graphs = [graph("Messages a second", "messages_per_second", whole), graph("Rows stored a second", "rows_per_second", whole)];
  if (disk) {
    const days = disk.growth_bytes_per_day === null ? "not known yet" : disk.days_left === null ? "not filling" : whole(disk.days_left);
    graphs.push(
      graph("Disk used", "disk_used_bytes", bytes, { value: bytes(disk.total_bytes - disk.free_bytes), top: disk.total_bytes }),
      graph("Days of disk left", "disk_days_left", whole, { value: days }),
    );
  }
  byId("graphs").replaceChildren(...graphs);
}
