// The age of the figures that a page or a panel shows. The style sheet takes the colour from old ones.
import { span, time } from "./format.js";
import { t } from "./i18n.js";
import { el } from "./parts.js";

const OLD_MS = 10_000;

/** @param {HTMLElement} node */
function draw(node) {
  const asOf = Number(node.dataset.asOf);
  const isOld = node.classList.toggle("old", Date.now() - asOf > OLD_MS);
  node.textContent = isOld ? t("These figures are {} old.", span(Date.now() - asOf)) : t("As of {}", time(asOf));
}

/** It is empty until `set` gets the time at which the figures were asked for. */
export function ageLine() {
  const node = el("p", { className: "age muted" });
  /** @param {number} askedAt */
  function set(askedAt) {
    node.dataset.asOf = String(askedAt);
    draw(node);
  }
  return Object.assign(node, { set });
}

function drawAll() {
  for (const node of document.querySelectorAll("p")) if (node.dataset.asOf) draw(node);
}

setInterval(drawAll, 1000);
document.addEventListener("visibilitychange", drawAll);
