// Narrows a table of all assets to those whose names contain a typed word.
import { field } from "../dom.js";
import { parameter, remember } from "../location.js";

/**
 * Returns a function that shows rows in the table through the filter.
 * @template {{asset: string}} Row @param {import("./table.js").SortedTable<Row>} table @returns {(rows: Row[], empty: string) => void}
 */
export function filtered(table) {
  /** @type {Row[]} */
  let all = [];
  let whenEmpty = "Loading…";
  const input = field("asset-filter");

  function draw() {
    const words = input.value.toUpperCase().split(/[\s,]+/).filter(Boolean);
    const rows = all.filter(({ asset }) => !words.length || words.some((word) => asset.includes(word)));
    table.show(rows, all.length ? `No asset's name contains “${input.value}”.` : whenEmpty);
  }

  input.value = parameter("filter");
  input.oninput = () => {
    remember({ filter: input.value.trim() });
    table.pager.offset = 0;
    draw();
  };
  return (rows, empty) => {
    all = rows;
    whenEmpty = empty;
    draw();
  };
}
