// The state of a view lives in its URL, so that every view can be bookmarked.

/** @param {string} name */
export const parameter = (name) => new URLSearchParams(location.search).get(name) ?? "";

/** Returns the current URL with some parameters changed; an empty value removes one. @param {Record<string, string>} changes */
export function urlWith(changes, path = location.pathname) {
  const all = { ...Object.fromEntries(new URLSearchParams(location.search)), ...changes };
  const query = new URLSearchParams(Object.entries(all).filter(([, value]) => value)).toString();
  return query ? `${path}?${query}` : path;
}

/** @param {Record<string, string>} changes */
export function remember(changes) {
  history.replaceState(null, "", urlWith(changes));
  dispatchEvent(new Event("preferences"));
}

/** Draws at once, and again when the theme or the URL changes. @param {() => void} draw */
export function withPreferences(draw) {
  addEventListener("preferences", draw);
  draw();
}
