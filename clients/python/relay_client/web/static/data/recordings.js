// The standing recordings, what they miss, and the form that adds one.
import { get, send } from "../api.js";
import { attempt, byId, element, field, onSubmit, poll, toned } from "../dom.js";
import { choiceOf, edgesOf, isBars, nameOf, options, stateOf } from "../kinds.js";
import { periodName, whole } from "../numbers.js";
import { PagedTable } from "../pager.js";

/** @type {PagedTable<Recording>} */
let recordingTable;
/** @type {PagedTable<Hole>} */
let holeTable;

export function showRecordings() {
  recordingTable = new PagedTable("recording-list", recordingRow, "Nothing is recorded without a subscriber.");
  holeTable = new PagedTable("hole-list", holeRow, "");
  byId("recordings").hidden = false;
  field("record-kind").append(...options());
  onSubmit("record", async () => {
    const name = field("record-name").value.trim().toUpperCase();
    const choice = field("record-kind").value;
    await send("POST", "recordings", { name, [isBars(choice) ? "bars" : "kinds"]: [choice], standby: field("record-standby").checked });
    await draw();
  });
  poll("recordings", 5, draw);
}

async function draw() {
  const recordings = await get("recordings");
  recordingTable.show(recordings);
  const holes = recordings.flatMap((recording) => recording.holes);
  byId("holes").hidden = !holes.length;
  holeTable.show(holes);
}

/** @param {Recording} recording */
function recordingRow({ name, kinds, periods, standby, markets, problems, hole_summary }) {
  const stop = element("button", { "aria-label": `Stop ${name}` }, "Stop");
  stop.onclick = () => attempt("record", () => send("DELETE", `recordings?${new URLSearchParams({ name })}`).then(draw));
  const data = [...kinds, ...periods.map(periodName)].map(nameOf).join(", ") + (standby ? ", with a standby" : "");
  return [name, data, whole(markets), hole_summary, toned(problems[0] ?? "no problems", !problems.length), stop];
}

/** @param {Hole} hole */
const holeRow = (hole) => [hole.ticker, nameOf(choiceOf(hole)), ...edgesOf(hole.ticker, choiceOf(hole), hole), stateOf(hole), hole.reason];
