// Work that takes many calls: its progress, and the ways in which it can be stopped.
import { count } from "./format.js";
import { t } from "./i18n.js";
import { ifInterrupted } from "./notice.js";
import { button, el, messageOf } from "./parts.js";

/**
 * Shows the progress, and returns whether to go on. `howFar` is said if the page is loaded again before the next call.
 * @typedef {(done: number, total: number, howFar: (string | false)[]) => boolean} Progress
 */

/** @param {(string | false)[]} sentences */
const joined = (sentences) => sentences.filter(Boolean).join(" ");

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
  let [mayBeClosing, lastWords] = [false, ""];
  /** @param {Event} event */
  const askBeforeClosing = (event) => {
    mayBeClosing = true;
    event.preventDefault();
  };
  addEventListener("beforeunload", askBeforeClosing);
  try {
    return await work((value, max, howFar) => {
      ifInterrupted(joined([t("Stopped."), ...howFar]));
      Object.assign(bar, { max: Math.max(1, max), value });
      figures.textContent = ` ${count(value)} / ${count(max)} `;
      return !stop.disabled && status.isConnected;
    });
  } catch (error) {
    // A page that is being loaded again aborts its calls, and is gone before anybody can read why.
    if (mayBeClosing) lastWords = messageOf(error);
    throw error;
  } finally {
    ifInterrupted(lastWords);
    removeEventListener("beforeunload", askBeforeClosing);
  }
}

/** An error that consists of these sentences. */
export const cutOff = (/** @type {(string | false)[]} */ ...sentences) => new Error(joined(sentences));
