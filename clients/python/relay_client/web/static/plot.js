// Small area graphs as SVG, stretched to their element.

/** @param {[number, number][]} points from 0 to 1, with y upwards @param {string} tone a class */
export function area(points, tone) {
  const path = document.createElementNS("http://www.w3.org/2000/svg", "path");
  const corners = points.length ? [[points[0][0], 0], ...points, [points[points.length - 1][0], 0]] : [];
  path.setAttribute("d", corners.map(([x, y], at) => `${at ? "L" : "M"}${x.toFixed(4)} ${(1 - y).toFixed(4)}`).join(""));
  path.setAttribute("class", tone);
  return path;
}
