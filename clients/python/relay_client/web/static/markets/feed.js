// The live feed of a market: its state, the last price and the trade tape.
import { get, OFFLINE, subscribe } from "../api.js";
import { showBook } from "./book.js";
import { byId, fillTable, notify } from "../dom.js";
import { withPreferences } from "../location.js";
import { prices } from "../numbers.js";
import { asTrade, TAPE_ROWS, tradeCells } from "./tape.js";
import { local, seconds } from "../time.js";

const TAPE_MS = 250;
/** The badge and the explanation of each state. @type {Record<string, [string, string]>} */
const STATES = {
  UP: ["Live", ""],
  CONNECTING: ["Connecting", ""],
  HALTED: ["Halted", "The exchange lists this market as not trading."],
  MUTE: ["Silent", "The exchange has stopped sending this market. Missed trades will be fetched."],
  DOWN: ["No feed", "There is no live feed for this market at the moment."],
  NO_BEATS: ["No feed", "The ingestor sends no heartbeats. See the system view."],
  RELAY_AWAY: ["Disconnected", "The gateway is not answering. The chart will catch up when it is back."],
};

/** The SDK's texts for a state without a known cause. */
const ROUTINE = /^(the ingestor connects|the ingestor stopped|no ingestor serves|the relay is back|the exchange's channel)/;

/** @param {string} state @param {string} text @returns {[string, string]} */
function describe(state, text) {
  const hasReason = ["CONNECTING", "MUTE", "DOWN"].includes(state) && text && !ROUTINE.test(text);
  return hasReason ? ["No feed", text] : STATES[state] ?? [state, text];
}

/** @param {string} label @param {string} explanation */
function showState(label, explanation) {
  byId("feed").textContent = label;
  byId("feed").className = `badge ${explanation ? "down" : label === "Live" ? "up" : ""}`;
  notify("feed", explanation);
}

/** @param {string} ticker @param {number} period @param {(bar: Bar) => void} onBar @param {() => void} onInterruption */
export function showFeed(ticker, period, onBar, onInterruption) {
  /** @type {Tick[]} */
  let tape = [];
  let state = STATES.CONNECTING;
  let isDue = false;

  function drawTape() {
    tape = [...new Map(tape.map((tick) => [tick.trade_id, tick])).values()];
    // Backfilled trades arrive after newer ones.
    tape = tape.sort((a, b) => seconds(a.time) - seconds(b.time)).slice(-TAPE_ROWS);
    const newest = tape.toReversed();
    fillTable("tape", tradeCells(newest, (time) => local(seconds(time)).slice(11)), "Waiting for the next trade…");
    const last = newest.find((one) => !one.is_liquidation);
    const price = last ? prices.text(last.price) : "";
    // The list of markets shows the same price, not its own from the last statistics.
    for (const place of document.querySelectorAll(price ? "#price, .live-price" : "#price")) place.textContent = price;
  }

  /** @param {Liquidation} liquidation */
  function onLiquidation(liquidation) {
    tape.push({ trade_id: `${liquidation.time} ${liquidation.price} ${liquidation.amount}`, ...asTrade(liquidation) });
    drawTapeSoon();
  }

  /** @param {Update} update */
  function apply(update) {
    if (update.type === "tick") return tape.push(update);
    if (update.type === "bar") return onBar(update);
    if (update.type === "state_changed") showState(...(state = describe(update.state, update.text)));
    if (update.type === "caught_up") showState(...state);
    if (update.type === "lagging") showState("Delayed", `Data arrive ${Math.round(update.age_ms / 1000)} s late.`);
    if (update.type === "error") showState("No feed", update.message);
    onInterruption();
  }

  /** @param {Update[]} updates */
  function onUpdates(updates) {
    updates.forEach(apply);
    if (updates.length) drawTapeSoon();
  }

  function drawTapeSoon() {
    if (isDue) return;
    isDue = true;
    setTimeout(() => {
      isDue = false;
      drawTape();
    }, TAPE_MS);
  }

  withPreferences(drawTape);
  // Stored trades only pad the tape until live ones fill it, so a failure needs no notice.
  get("ticks", { ticker, last: "2m" }).then(({ rows }) => {
    tape = rows.slice(-TAPE_ROWS).concat(tape);
    drawTape();
  }, () => {});
  showBook(ticker, onLiquidation);
  subscribe([ticker, `${ticker}|ohlc:${period}`], onUpdates, () => showState("Disconnected", OFFLINE));
}
