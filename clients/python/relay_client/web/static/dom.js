// Builds elements. Text only ever becomes a text node, so names from exchanges and users cannot inject markup.

/** @typedef {string | Node} Content */

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} id of an input or a select */
export const field = (id) => /** @type {HTMLInputElement} */ (byId(id));

/** @param {string} tag @param {Record<string, string>} attributes @param {Content[]} children */
export function element(tag, attributes, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}

/** @param {string} text @param {boolean} isUp */
export const toned = (text, isUp) => element("span", { class: isUp ? "up" : "down" }, text);

/** @param {string} text @param {string} href */
export const link = (text, href, isCurrent = false) =>
  element("a", { href, ...(isCurrent && { "aria-current": "page" }) }, text);

/**
 * Replaces only the children that differ, so that a refresh keeps the keyboard focus.
 * @param {HTMLElement} parent @param {HTMLElement[]} children
 */
export function patch(parent, children) {
  children.forEach((child, index) => {
    const old = parent.children[index];
    if (old) copyTargets(child, old);
    if (!old) parent.append(child);
    else if (!old.isEqualNode(child)) {
      const hadFocus = old === document.activeElement;
      old.replaceWith(child);
      if (hadFocus) child.focus();
    }
  });
  while (parent.children.length > children.length) parent.lastElementChild?.remove();
}

/**
 * Lets plain links follow the address in place. A click is lost if its link is replaced while the button is down.
 * @param {Element} from @param {Element} to
 */
function copyTargets(from, to) {
  const linksOf = (/** @type {Element} */ one) => (one instanceof HTMLAnchorElement ? [one] : [...one.querySelectorAll("a")]);
  const links = linksOf(to);
  linksOf(from).forEach((made, index) => {
    const href = made.getAttribute("href");
    if (href && !made.onclick) links[index]?.setAttribute("href", href);
  });
}

/** @param {string} id @param {Content[][]} rows @param {string} empty */
export function fillTable(id, rows, empty) {
  const cells = rows.map((row) => row.map((cell) => element("td", {}, cell)));
  if (!rows.length) cells.push([element("td", { class: "empty", colspan: "9" }, empty)]);
  patch(byId(id), cells.map((row) => element("tr", {}, ...row)));
}

/** @param {string} id @param {Record<string, Content | null | undefined>} figures */
export function fillFigures(id, figures) {
  const terms = Object.entries(figures).map(([name, value]) => [element("dt", {}, name), element("dd", {}, value ?? "–")]);
  patch(byId(id), terms.map((term) => element("div", {}, ...term)));
}

/** @type {Map<string, string>} */
const notices = new Map();

/** Shows a source's problem above the view; empty text withdraws it. @param {string} source @param {string} text */
export function notify(source, text) {
  notices.set(source, text && text[0].toUpperCase() + text.slice(1));
  const [notice, shown] = [byId("notice"), [...new Set(notices.values())].filter(Boolean).join("\n")];
  if (notice.textContent !== shown) notice.textContent = shown;
  notice.hidden = !shown;
}

/** Runs an action, shows its failure, and returns whether it succeeded. @param {string} source @param {() => Promise<void>} action */
export async function attempt(source, action) {
  try {
    await action();
    notify(source, "");
    return true;
  } catch (error) {
    notify(source, /** @type {Error} */ (error).message);
    return false;
  }
}

/** Repeats an action, sooner after a failure. @param {string} source @param {number} seconds @param {() => Promise<void>} action */
export async function poll(source, seconds, action) {
  const pause = (await attempt(source, action)) ? seconds : 3;
  setTimeout(() => poll(source, seconds, action), pause * 1000);
}

/**
 * Returns a function that takes ways to draw one thing, and runs only the last before each frame.
 * A page that draws every message falls ever further behind on a slow machine, and then no longer answers clicks.
 */
export function oncePerFrame() {
  /** @type {(() => void) | undefined} */
  let waiting;

  function run() {
    const draw = waiting;
    waiting = undefined;
    draw?.();
  }

  return (/** @type {() => void} */ draw) => {
    if (!waiting) requestAnimationFrame(run);
    waiting = draw;
  };
}

/** @param {string} id @param {() => Promise<void>} action */
export function onSubmit(id, action) {
  byId(id).addEventListener("submit", (event) => {
    event.preventDefault();
    attempt(id, action);
  });
}
