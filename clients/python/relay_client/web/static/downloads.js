// Download links that say what their file lacks.
import { send } from "./api.js";
import { attempt, byId, notify } from "./dom.js";

/** Following the link would replace the page with an error's JSON, and hide the headers. @param {string} id of a link */
export function offerDownload(id) {
  byId(id).onclick = (event) => {
    event.preventDefault();
    attempt("download", () => download(byId(id).getAttribute("href") ?? ""));
  };
}

/** @param {string} href */
async function download(href) {
  const response = await send("GET", href.replace("/api/", ""));
  const anchor = document.createElement("a");
  anchor.download = /filename="(.*?)"/.exec(response.headers.get("Content-Disposition") ?? "")?.[1] ?? "";
  anchor.href = URL.createObjectURL(await response.blob());
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
  const missing = response.headers.get("Relay-Missing");
  const isWhole = !missing && response.headers.get("Relay-Status") === "OK";
  const holes = missing ? `: missing ${decodeURIComponent(missing)}` : "";
  notify("partial", isWhole ? "" : `The download ${anchor.download} is incomplete${holes}`);
}
