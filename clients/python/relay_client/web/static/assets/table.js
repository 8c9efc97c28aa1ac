// A table that a click on a heading sorts. Rows without the value stay last in both directions.
// A column without a title is not sorted.
import { byId, element, patch } from "../dom.js";
import { parameter, remember } from "../location.js";
import { PAGE_ROWS, Pager } from "../pager.js";

/**
 * @template Row
 * @typedef {{title: string, key: (row: Row) => number | string | null, cell: (row: Row) => string | Node, mark?: Node}} Column
 */

/** @template Row */
export class SortedTable {
  /** @type {Row[]} */
  #rows = [];
  /** @type {Column<Row>[]} */
  #columns = [];
  #head = element("tr", {});
  #body = element("tbody", {});
  #empty = "Loading…";
  /** Gets the rows of the shown page. @type {(rows: Row[]) => void} */
  onDraw = () => {};

  /** @param {string} id @param {Column<Row>[]} columns @param {string} sorted the title to sort by, unless the address names one */
  constructor(id, columns, sorted, pageRows = PAGE_ROWS) {
    this.usual = sorted;
    this.pager = new Pager(id, pageRows, () => this.#draw());
    byId(id).append(element("thead", {}, this.#head), this.#body);
    this.setColumns(columns);
  }

  /** @param {Column<Row>[]} columns */
  setColumns(columns) {
    const isSame = columns.map(({ title }) => title).join() === this.#columns.map(({ title }) => title).join();
    this.#columns = columns;
    if (!isSame) this.#head.replaceChildren(...columns.map((column, index) => this.#heading(column, index)));
    this.#draw();
  }

  /** @param {Row[]} rows @param {string} empty */
  show(rows, empty) {
    this.#rows = rows;
    this.#empty = empty;
    this.#draw();
  }

  /** @param {Column<Row>} column @param {number} index */
  #heading({ title, mark }, index) {
    if (!title) return element("td", {});
    const button = element("button", { type: "button", class: "plain" }, mark ?? "", title);
    button.onclick = () => {
      const { sorted, isAscending } = this.#order();
      const wantsAscending = index === sorted ? !isAscending : index === 0;
      remember({ sort: title, order: wantsAscending ? "ascending" : "" });
      this.pager.offset = 0;
      this.#draw();
    };
    return element("th", {}, button);
  }

  #order() {
    const titles = this.#columns.map(({ title }) => title);
    const chosen = parameter("sort") ? titles.indexOf(parameter("sort")) : -1;
    if (chosen < 0) return { sorted: titles.indexOf(this.usual), isAscending: false };
    return { sorted: chosen, isAscending: parameter("order") === "ascending" };
  }

  #draw() {
    const { sorted, isAscending } = this.#order();
    const { key } = this.#columns[sorted];
    const direction = isAscending ? "ascending" : "descending";
    [...this.#head.children].forEach((heading, index) => (heading.ariaSort = index === sorted ? direction : null));
    const rows = this.pager.page([...this.#rows].sort((one, other) => {
      const [first, second] = [one, other].map(key);
      if (first === null || second === null) return Number(first === null) - Number(second === null);
      return (Number(first > second) - Number(first < second)) * (isAscending ? 1 : -1);
    }));
    const cells = rows.map((row) => this.#columns.map(({ title, cell }) => element("td", { "data-title": title }, cell(row))));
    if (!rows.length) cells.push([element("td", { class: "empty", colspan: `${this.#columns.length}` }, this.#empty)]);
    patch(this.#body, cells.map((row) => element("tr", {}, ...row)));
    this.onDraw(rows);
  }
}
