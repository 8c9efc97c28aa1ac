// The API's reference, drawn from its OpenAPI document.
import { send } from "./api.js";
import { attempt, byId, element } from "./dom.js";

/** @typedef {{[key: string]: any}} Json */

export function show() {
  attempt("reference", async () => {
    /** @type {Json} */
    const document = await (await send("GET", "openapi.json")).json();
    const operations = Object.entries(document.paths).flatMap(([path, methods]) =>
      Object.entries(methods).map(([method, operation]) => section(`${method.toUpperCase()} ${path}`, operation, document)));
    byId("reference-intro").textContent = document.info.description;
    byId("reference").append(...operations);
  });
}

/** Text between backticks becomes code. @param {string} text */
const prose = (text = "") => text.split("`").map((part, at) => (at % 2 ? element("code", {}, part) : part));

/** @param {Json} schema @param {Json} document @returns {Json} */
const resolved = (schema, document) => (schema.$ref ? document.components.schemas[schema.$ref.split("/").pop()] : schema);

/** @param {Json} given @param {Json} document @returns {string} */
function typeName(given, document) {
  const schema = resolved(given, document);
  if (schema.anyOf) return schema.anyOf.map((/** @type {Json} */ one) => typeName(one, document)).join(" or ");
  if (schema.enum) return schema.enum.join(" | ");
  if (schema.type === "array") return `list of ${typeName(schema.items ?? {}, document)}`;
  return schema.properties ? `{${Object.keys(schema.properties).join(", ")}}` : schema.format ?? schema.type ?? "any";
}

/** @param {string} title @param {Json} operation @param {Json} document */
function section(title, operation, document) {
  const body = resolved(operation.requestBody?.content["application/json"]?.schema ?? {}, document);
  /** @type {Json[]} */
  const inputs = [
    ...(operation.parameters ?? []),
    ...Object.entries(body.properties ?? {}).map(([name, schema]) => ({ name, schema, in: "body", required: body.required?.includes(name) })),
  ];
  const rows = inputs.map(({ name, schema, required, description, in: place }) => {
    const usual = required ? "required" : JSON.stringify(schema.default) ?? "";
    const cells = [[element("code", {}, name)], [place], [typeName(schema, document)], [usual], prose(description ?? schema.description)];
    return element("tr", {}, ...cells.map((cell) => element("td", {}, ...cell)));
  });
  const head = element("tr", {}, ...["Name", "In", "Type", "Default", "Meaning"].map((name) => element("th", {}, name)));
  const answer = (operation.responses[200] ?? operation.responses[201])?.content?.["application/json"]?.schema;
  return element(
    "section",
    { class: "panel" },
    element("h2", {}, element("code", {}, title)),
    element("p", {}, ...prose(operation.description)),
    ...(rows.length ? [element("div", { class: "scroll" }, element("table", {}, head, ...rows))] : []),
    ...(answer ? [element("p", { class: "muted" }, "Returns ", element("code", {}, typeName(answer, document)))] : []),
  );
}
