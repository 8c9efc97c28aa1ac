// Tells new firings from those that the web server only reads back from the log. No I/O.
import { seconds } from "./time.js";

const SEEN_MAX = 3000;
const SHOWN_MAX = 3;

/** @param {Firing} firing */
export const keyOf = ({ trigger_id, match_id }) => `${trigger_id} ${match_id}`;

/**
 * Returns the inbox after a list of recent firings, and those of them that are new.
 * @param {Inbox} inbox @param {Firing[]} firings the newest first
 */
export function receive(inbox, firings) {
  const seen = new Set(inbox.seen);
  const unseen = firings.filter((firing) => !seen.has(keyOf(firing)));
  // One that arrives live is new whatever its time: it may be late, or the browser's clock wrong.
  const fresh = unseen.filter((firing) => seconds(firing.fired_at) >= inbox.openedAt || (inbox.seen && !firing.is_replayed));
  const after = {
    openedAt: inbox.openedAt,
    seen: [...unseen.map(keyOf), ...seen].slice(0, SEEN_MAX),
    unread: inbox.unread + fresh.length,
    shown: [...fresh, ...inbox.shown].slice(0, SHOWN_MAX),
  };
  return { after, fresh };
}
