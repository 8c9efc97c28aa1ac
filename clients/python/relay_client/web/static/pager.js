// Shows a long list a page at a time. Its buttons stand below the list, and only while it has several pages.
import { byId, element, fillTable } from "./dom.js";
import { whole } from "./numbers.js";

export const PAGE_ROWS = 25;

export class Pager {
  /** The index of the first shown item. */
  offset = 0;
  #text = element("span", { class: "muted" });
  #previous = element("button", { type: "button", "aria-label": "Previous page" }, "‹");
  #next = element("button", { type: "button", "aria-label": "Next page" }, "›");
  #row = element("div", { class: "row pager", hidden: "" }, this.#text, this.#previous, this.#next);

  /** @param {string} id of a table or its body, in a scrolling frame @param {number} size @param {() => void} draw */
  constructor(id, size, draw) {
    this.size = size;
    const frame = /** @type {HTMLElement} */ (byId(id).closest(".scroll"));
    frame.after(this.#row);
    const turn = (/** @type {number} */ pages) => {
      this.offset = Math.max(0, this.offset + pages * size);
      frame.scrollTop = 0;
      if (frame.getBoundingClientRect().top < 0) frame.scrollIntoView();
      draw();
    };
    this.#previous.onclick = () => turn(-1);
    this.#next.onclick = () => turn(1);
  }

  /** Returns the shown part of a list. @template Item @param {Item[]} items */
  page(items) {
    this.setCount(items.length);
    return items.slice(this.offset, this.offset + this.size);
  }

  /** If the list has shrunk, its last page is shown. @param {number} count */
  setCount(count) {
    if (this.offset >= count) this.offset = count ? count - 1 - ((count - 1) % this.size) : 0;
    const end = Math.min(count, this.offset + this.size);
    this.#row.hidden = count <= this.size;
    this.#text.textContent = `${whole(this.offset + 1)} to ${whole(end)} of ${whole(count)}`;
    this.#previous.toggleAttribute("disabled", !this.offset);
    this.#next.toggleAttribute("disabled", end === count);
  }
}

/** A table whose rows are all known, and are drawn a page at a time. @template Item */
export class PagedTable {
  /** @type {Item[]} */
  #items = [];

  /** @param {string} id of its body @param {(item: Item) => (string | Node)[]} rowOf @param {string} empty */
  constructor(id, rowOf, empty) {
    this.draw = () => fillTable(id, pager.page(this.#items).map(rowOf), empty);
    const pager = new Pager(id, PAGE_ROWS, this.draw);
  }

  /** @param {Item[]} items */
  show(items) {
    this.#items = items;
    this.draw();
  }
}
