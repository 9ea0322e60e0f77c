// Work that takes many calls: its progress, and the ways in which it can be stopped.
import { count } from "./format.js";
import { t } from "./i18n.js";
import { button, el } from "./parts.js";

/** @typedef {(done: number, total: number) => boolean} Progress Shows the progress, and returns whether to go on. */

/**
 * The work is to stop when the user says so, or leaves the page.
 * @param {HTMLElement} status
 * @param {(progress: Progress) => Promise<string>} work Returns or throws how far it came.
 */
export async function runWork(status, work) {
  const [bar, figures] = [el("progress"), el("span")];
  const stop = button(t("Stop"), () => (stop.disabled = true));
  status.className = "";
  status.replaceChildren(bar, figures, stop);
  const askBeforeClosing = (/** @type {Event} */ event) => event.preventDefault();
  addEventListener("beforeunload", askBeforeClosing);
  try {
    return await work((value, max) => {
      Object.assign(bar, { max: Math.max(1, max), value });
      figures.textContent = ` ${count(value)} / ${count(max)} `;
      return !stop.disabled && status.isConnected;
    });
  } finally {
    removeEventListener("beforeunload", askBeforeClosing);
  }
}

/** An error that consists of these sentences. */
export const cutOff = (/** @type {(string | false)[]} */ ...sentences) =>
  new Error(sentences.filter(Boolean).join(" "));
