// Moves through a market's stored time: by a jump, a step, or playing. It reads one moment at a time.
import { get } from "../api.js";
import { attempt, byId, field } from "../dom.js";
import { instantOf, isoOf, localOf, MILLISECOND, present, SECOND } from "../instant.js";
import { parameter, remember, withPreferences } from "../location.js";
import { MomentView, partsOf } from "./moment.js";

const FRAME_MS = 200;
/** Browsers limit how often a page may change its address. */
const ADDRESS_MS = 500;
const RETRY_MS = 3000;
/** A younger moment may not have reached the tables yet, so it is read again. */
const STORING = 180n * SECOND;
/** So that the steps end soon after a key that was held down. */
const WAITING_STEPS_MAX = 4;

export class Player {
  /** The moment on the screen. @type {Moment | undefined} */
  moment;
  #view = new MomentView();
  /** The time that was read last, or whose read has failed. @type {bigint | undefined} */
  #read;
  /** @type {Promise<void> | undefined} */
  #reading;
  /** Steps to a neighboring row, which wait for the moment that names it. Negative ones go back. */
  #steps = 0;
  /** @type {object | undefined} */
  #playing;
  #addressAt = -Infinity;
  #addressTimer = 0;
  /** A control that was clicked leaves the keys to the player. One that was reached by Tab keeps its own. */
  #isFocusByPointer = false;

  /** @param {string} ticker @param {bigint} at @param {(at: bigint, moment: Moment | undefined) => void} onShown */
  constructor(ticker, at, onShown) {
    this.ticker = ticker;
    this.at = at;
    this.onShown = onShown;
    for (const id of ["step", "speed"]) rememberChoice(id);
    byId("back").onclick = () => this.step(-1);
    byId("forward").onclick = () => this.step(1);
    byId("play").onclick = () => this.toggle();
    byId("markets").addEventListener("click", (event) => this.#onClick(event));
    addEventListener("pointerdown", () => (this.#isFocusByPointer = true), { capture: true });
    addEventListener("keydown", (event) => this.#onKey(event), { capture: true });
    for (const id of ["zone", "blind"]) field(id).addEventListener("change", () => this.#draw());
    withPreferences(() => this.#drawBadge());
    this.#view.clear("Reading the stored data…");
    this.#show(at);
    setInterval(() => this.#readAgain(), RETRY_MS);
  }

  /** @param {bigint} at */
  jump(at) {
    this.#pause();
    this.#steps = 0;
    return this.#show(at);
  }

  /** @param {1 | -1} direction */
  step(direction) {
    const milliseconds = Number(field("step").value);
    if (milliseconds) return this.jump(this.at + BigInt(direction * milliseconds) * MILLISECOND);
    this.#pause();
    if (Math.abs(this.#steps + direction) <= WAITING_STEPS_MAX) this.#steps += direction;
    return this.#show(this.at);
  }

  async toggle() {
    if (this.#playing) return this.#pause();
    const run = {};
    this.#playing = run;
    this.#drawBadge();
    let before = performance.now();
    while (this.#playing === run) {
      await new Promise((resolve) => setTimeout(resolve, before + FRAME_MS - performance.now()));
      if (this.#playing !== run) return;
      // The clock decides, so slow reads cost frames and not speed.
      const elapsed = performance.now() - before;
      before += elapsed;
      await this.#show(this.at + BigInt(Math.round(elapsed * Number(field("speed").value))) * MILLISECOND);
      const hasMore = this.moment && partsOf(this.moment).some(({ next }) => next);
      if (!hasMore && this.#playing === run) this.#pause();
    }
  }

  #pause() {
    this.#playing = undefined;
    this.#drawBadge();
  }

  /** Resolves when the newest wanted time is on the screen. @param {bigint} at */
  #show(at) {
    this.at = at < present() ? at : present();
    this.#dim();
    this.#reading ??= this.#catchUp().finally(() => (this.#reading = undefined));
    return this.#reading;
  }

  async #catchUp() {
    while (this.#read !== this.at || this.#takeStep()) {
      const { at } = this;
      this.#dim();
      /** @type {Moment | undefined} */
      let moment;
      await attempt("moment", async () => void (moment = await get("moment", { ticker: this.ticker, at: isoOf(at) })));
      this.moment = moment;
      this.#read = at;
      this.#draw();
      this.onShown(at, moment);
      this.#keepAddress();
    }
    byId("markets").ariaBusy = "false";
  }

  /** What is on the screen is dimmed only if it is of another time. */
  #dim() {
    byId("markets").ariaBusy = `${!this.moment || instantOf(this.moment.at) !== this.at}`;
  }

  /** Aims at the neighboring row if a step waits for that, and returns whether there is one. */
  #takeStep() {
    const direction = Math.sign(this.#steps);
    if (!direction) return false;
    const parts = !this.moment ? [] : field("step").value === "trade" ? [this.moment.trades] : partsOf(this.moment);
    const times = parts.flatMap(({ previous, next }) => (direction > 0 ? next : previous) ?? []).map(instantOf);
    const [nearest] = times.sort((a, b) => direction * Number(a - b));
    this.#steps = nearest ? this.#steps - direction : 0;
    this.at = nearest ?? this.at;
    return Boolean(nearest);
  }

  #readAgain() {
    if (this.#reading || this.#playing || (this.moment && this.at < present() - STORING)) return;
    this.#read = undefined;
    this.#show(this.at);
  }

  /** Reads the moment again, after something was fetched. */
  async reload() {
    await this.#reading;
    this.#read = undefined;
    await this.#show(this.at);
  }

  #draw() {
    if (this.moment) this.#view.draw(this.moment);
    else this.#view.clear("The stored data could not be read.");
    if (this.#read && document.activeElement !== byId("time")) field("time").value = localOf(this.#read);
    this.#drawBadge();
  }

  #drawBadge() {
    const isMissing = this.moment && partsOf(this.moment).every(({ missing }) => missing);
    const stored = this.moment?.book.value?.is_complete === false ? "Book incomplete" : "Stored";
    const label = !this.moment ? "Past" : isMissing ? "Missing" : this.#playing ? "Playing" : stored;
    if (byId("feed").textContent !== label) byId("feed").textContent = label;
    byId("feed").className = `badge ${isMissing ? "down" : "warn"}`;
    byId("play").ariaLabel = this.#playing ? "Pause" : "Play";
    byId("play").classList.toggle("playing", Boolean(this.#playing));
  }

  #keepAddress() {
    const keep = () => {
      this.#addressAt = performance.now();
      remember({ at: isoOf(this.#read ?? this.at), end: "" });
    };
    clearTimeout(this.#addressTimer);
    const wait = this.#addressAt + ADDRESS_MS - performance.now();
    if (wait > 0) this.#addressTimer = setTimeout(keep, wait);
    else keep();
  }

  /** @param {MouseEvent} event */
  #onClick(event) {
    const at = /** @type {HTMLElement} */ (event.target).dataset.at;
    if (!at || event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    this.jump(instantOf(at));
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const target = /** @type {HTMLElement} */ (event.target);
    if (event.key === "Tab") this.#isFocusByPointer = false;
    if (event.ctrlKey || event.metaKey || event.altKey || target.closest('input:not([type="checkbox"]), dialog')) return;
    const usersOfKey = event.key === " " ? "button, input, select" : "select, #chart";
    if (!this.#isFocusByPointer && target.closest(usersOfKey)) return;
    if (event.key === "ArrowLeft") this.step(-1);
    else if (event.key === "ArrowRight") this.step(1);
    else if (event.key === " ") this.toggle();
    else return;
    event.preventDefault();
    event.stopPropagation();
  }
}

/** Keeps a select's value in the address. @param {string} id */
function rememberChoice(id) {
  const usual = field(id).value;
  if ([...byId(id).querySelectorAll("option")].some(({ value }) => value === parameter(id))) field(id).value = parameter(id);
  field(id).onchange = () => remember({ [id]: field(id).value === usual ? "" : field(id).value });
}
