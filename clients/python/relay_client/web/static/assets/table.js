// A table that a click on a heading sorts. Rows without the value stay last in both directions.
// A column without a title is not sorted.
import { byId, element, patch } from "../dom.js";

/**
 * @template Row
 * @typedef {{title: string, key: (row: Row) => number | string | null, cell: (row: Row) => string | Node}} Column
 */

/** @template Row */
export class SortedTable {
  /** @type {Row[]} */
  #rows = [];
  #body = element("tbody", {});
  #empty = "Loading…";
  #isDescending = true;

  /** @param {string} id @param {Column<Row>[]} columns @param {number} sorted the index of the first sorted column */
  constructor(id, columns, sorted) {
    this.columns = columns;
    this.sorted = sorted;
    this.headings = columns.map(({ title }, index) => {
      if (!title) return element("td", {});
      const button = element("button", { type: "button", class: "plain" }, title);
      button.onclick = () => {
        this.#isDescending = index === this.sorted ? !this.#isDescending : index > 0;
        this.sorted = index;
        this.#draw();
      };
      return element("th", {}, button);
    });
    byId(id).append(element("thead", {}, element("tr", {}, ...this.headings)), this.#body);
    this.#draw();
  }

  /** @param {Row[]} rows @param {string} empty */
  show(rows, empty) {
    this.#rows = rows;
    this.#empty = empty;
    this.#draw();
  }

  #draw() {
    const { key } = this.columns[this.sorted];
    const direction = this.#isDescending ? "descending" : "ascending";
    this.headings.forEach((heading, index) => (heading.ariaSort = index === this.sorted ? direction : null));
    const rows = [...this.#rows].sort((one, other) => {
      const [first, second] = [one, other].map(key);
      if (first === null || second === null) return Number(first === null) - Number(second === null);
      return (Number(first > second) - Number(first < second)) * (this.#isDescending ? -1 : 1);
    });
    const cells = rows.map((row) => this.columns.map(({ title, cell }) => element("td", { "data-title": title }, cell(row))));
    if (!rows.length) cells.push([element("td", { class: "empty", colspan: `${this.columns.length}` }, this.#empty)]);
    patch(this.#body, cells.map((row) => element("tr", {}, ...row)));
  }
}
