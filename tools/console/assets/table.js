// A table that can be sorted, searched and paged, and filled again without losing its order.
import { count, isNumeric } from "./format.js";
import { t } from "./i18n.js";
import { actions, button, el, matches, note, searchBox } from "./parts.js";

const ROWS_SHOWN = 200;
/** A shorter table needs no search. */
const SEARCHED_ROWS_MIN = 11;

/**
 * @param {Column[]} columns
 * @param {string} empty What to say if there are no rows.
 * @param {Row[]} [rows]
 * @param {object} [options]
 * @param {(row: Row) => Child} [options.detailsOf] What to show below a row, if it is open.
 * @param {boolean} [options.hasSearch] False where the page has a search of its own.
 * @param {number} [options.limit] How many rows to show at first.
 */
export function table(columns, empty, rows, { detailsOf, hasSearch = true, limit = ROWS_SHOWN } = {}) {
  const [search, content] = [Object.assign(searchBox(t("Search this list"), draw), { hidden: true }), el("div")];
  const node = el("div", { className: "scroll" }, hasSearch && search, content);
  /** @type {Row[]} */
  let all = [];
  let [orderKey, orderSign, shown] = ["", 0, ""];

  /** @param {Column} column */
  function heading([title, key, show]) {
    const sort = () => {
      [orderKey, orderSign] = [key, orderKey === key ? -orderSign : isNumeric(show) ? -1 : 1];
      draw();
    };
    const arrow = orderKey === key ? (orderSign > 0 ? " ↑" : " ↓") : "";
    return el("th", { className: isNumeric(show) ? "number" : "" }, title && button(title + arrow, sort));
  }

  /** @type {(row: Row, column: Column) => HTMLElement} */
  const cell = (row, [title, key, show]) => {
    const value = row[key] ?? "";
    const properties = {
      className: isNumeric(show) ? "number" : "",
      title: typeof value === "string" ? value.slice(0, 500) : "",
    };
    const node = el("td", properties, value === "" ? title && "–" : show ? show(value, row) : String(value));
    // A narrow screen shows each row as a block, with the heading above each value.
    node.dataset.heading = title;
    return node;
  };

  /** @param {Row} row */
  function linesOf(row) {
    const details = detailsOf?.(row);
    const cells = columns.map((column) => cell(row, column));
    const line = el("tr", { className: details ? "open" : "" }, cells);
    return details
      ? [line, el("tr", { className: "details" }, el("td", { colSpan: columns.length }, details))]
      : [line];
  }

  function showMore() {
    limit += ROWS_SHOWN;
    draw();
  }

  function draw() {
    /** @param {Row} row */
    const by = (row) => row[orderKey] ?? -1;
    /** @param {Row} row */
    const isFound = (row) => matches(search, ...columns.map((column) => cell(row, column).textContent));
    const found = search.value.trim() ? all.filter(isFound) : all;
    const sorted = found.toSorted((a, b) => orderSign * (Number(by(a) > by(b)) - Number(by(a) < by(b))));
    const body = sorted.slice(0, limit).flatMap(linesOf);
    const whole = el("table", {}, el("thead", {}, el("tr", {}, columns.map(heading))), el("tbody", {}, body));
    const rest =
      found.length > limit
        ? actions(note(t("The first {} of {}.", count(limit), count(found.length))), button(t("Show more"), showMore))
        : "";
    search.hidden = all.length < SEARCHED_ROWS_MIN && !search.value;
    content.replaceChildren(found.length ? whole : note(all.length ? t("Nothing matches.") : empty), rest);
  }

  /** @param {Row[]} fresh */
  function fill(fresh) {
    const [text, selection] = [JSON.stringify(fresh), getSelection()];
    // Redrawing would take away what the user is selecting.
    if (text !== shown && (!selection || selection.isCollapsed || !content.contains(selection.anchorNode))) {
      [all, shown] = [fresh, text];
      draw();
    }
  }

  if (rows) fill(rows);
  return Object.assign(node, { fill, draw });
}
