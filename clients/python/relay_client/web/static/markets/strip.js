// The strip under the chart: how complete each visible range is.
import { byId, element, patch } from "../dom.js";
import { now } from "../time.js";

/** @param {import("./chart.js").Chart} chart @param {(run: Run) => void} onFetch */
export function drawStrip(chart, onFetch) {
  const { scale, series } = chart;
  const width = scale.width();
  /** @param {number} index */
  const middle = (index) => scale.logicalToCoordinate(/** @type {import("lightweight-charts").Logical} */ (index)) ?? 0;
  /** @param {number} time */
  const edge = (time) => Math.max(0, Math.min(width, (middle(series.index(time) - 1) + middle(series.index(time))) / 2));
  const runs = series.runs(now()).map((run) => ({ ...run, to: Math.min(run.to, chart.hiddenFrom) }));
  const segments = runs.flatMap((run) => {
    const [left, right, isMissing] = [edge(run.from), edge(run.to), run.state === "missing"];
    if (left >= right) return [];
    const title = `${isMissing ? `Fetch missing ${series.isOfTrades ? "trades" : "bars"}` : run.state}: ${chart.label(run.from)} to ${chart.label(run.to)}`;
    const attributes = { class: run.state, title, "aria-label": title, style: `left:${left}px;width:${right - left}px` };
    const segment = isMissing ? element("button", attributes) : element("span", { ...attributes, role: "img" });
    if (isMissing) segment.onclick = () => onFetch(run);
    return [segment];
  });
  byId("strip").style.width = `${width}px`;
  patch(byId("strip"), segments);
}
