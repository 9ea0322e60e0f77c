// The outcome of an action whose page was left or loaded again. It stays until the user dismisses it.
import { t } from "./i18n.js";
import { button, byId, el } from "./parts.js";

function draw() {
  const dismiss = Object.assign(
    button(t("Dismiss"), () => showNotice("")),
    { className: "link" },
  );
  byId("notice").replaceChildren(sessionStorage.notice ? el("p", {}, `${sessionStorage.notice} `, dismiss) : "");
}

/** @param {string} text */
function showNotice(text) {
  sessionStorage.notice = text;
  draw();
}

/** Sets what to say if the page is loaded again now. */
export const ifInterrupted = (text = "") => void (sessionStorage.interrupted = text);

addEventListener("outcome", (event) => showNotice(/** @type {CustomEvent} */ (event).detail));
showNotice(sessionStorage.interrupted || (sessionStorage.notice ?? ""));
ifInterrupted();
