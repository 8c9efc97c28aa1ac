// The dialog with the code for what the chart shows.
import { CodePanel } from "../code.js";
import { attempt, byId, element, field } from "../dom.js";
import { isoOf } from "../instant.js";
import { isBars, optionOf } from "../kinds.js";
import { urlWith } from "../location.js";
import { periodName } from "../numbers.js";
import { iso, now } from "../time.js";

/** @param {import("./chart.js").Chart} chart @param {string} ticker @param {() => bigint | undefined} shownTime */
export function offerCode(chart, ticker, shownTime) {
  const panel = new CodePanel(byId("chart-code"));
  const dialog = /** @type {HTMLDialogElement} */ (byId("code-dialog"));
  const { period } = chart.series;
  const kinds = [periodName(period), "tick", "quote", "book", ...(ticker.includes(":") ? ["derivative", "liquidation"] : [])];
  field("code-kind").append(...kinds.map(optionOf));
  if (shownTime()) field("code-kind").append(element("option", { value: "moment" }, "order book at this time"));

  function draw() {
    const choice = field("code-kind").value;
    const view = chart.scale.getVisibleRange();
    const at = shownTime();
    byId("code-range").hidden = choice === "moment" || !view;
    if (choice === "moment" && at) return panel.show({ ticker, at: isoOf(at) });
    if (!view) return panel.show(undefined);
    const [start, end] = [Number(view.from), Math.min(Number(view.to) + period, Math.floor(now()))].map(iso);
    byId("code-range").setAttribute("href", urlWith({ ticker, kind: choice, from: start, to: end }, "/data"));
    return panel.show({ ticker, start, end, [isBars(choice) ? "period" : "kind"]: choice });
  }

  byId("code-open").onclick = () => {
    dialog.showModal();
    attempt("code", draw);
  };
  byId("code-close").onclick = () => dialog.close();
  field("code-kind").onchange = () => attempt("code", draw);
}
