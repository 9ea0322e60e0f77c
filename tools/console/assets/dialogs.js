// Modal forms and confirmations.
import { t } from "./i18n.js";
import { clearMistakes, tell } from "./mistakes.js";
import { actions, button, el, field } from "./parts.js";

/** @typedef {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} Input */

/**
 * Shows a form until `submit` succeeds or the user cancels. An error stays in the form, with what was typed.
 * What is submitted cannot be cancelled.
 * @template T
 * @param {{ title: string, verb: string, content?: Child[], inputs?: import("./editors.js").Inputs, isDangerous?: boolean }} form
 * @param {(values: Fields) => Promise<T | undefined>} submit Returns undefined to keep the form open.
 * @returns {Promise<T | undefined>}
 */
export async function showForm({ title, verb, content = [], inputs = {}, isDangerous = false }, submit) {
  const [dialog, error] = [el("dialog", { ariaLabel: title }), el("div")];
  const [cancel, proceed] = [
    button(t("Cancel"), () => dialog.close()),
    el("button", { className: isDangerous ? "danger" : "primary" }, verb),
  ];
  cancel.autofocus = isDangerous;
  /** @type {Promise<T | undefined> | undefined} */
  let submitted;
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    proceed.disabled = cancel.disabled = true;
    error.replaceChildren();
    clearMistakes(dialog);
    submitted = submit(Object.fromEntries(Object.entries(inputs).map(([name, [, input]]) => [name, input.value])));
    try {
      if ((await submitted) !== undefined) return dialog.close();
    } catch (cause) {
      error.append(tell(dialog, cause));
    }
    [submitted, proceed.disabled, cancel.disabled] = [undefined, false, false];
  };
  dialog.oncancel = (event) => !(event.target === dialog && submitted);
  const { usual = [], rare } = Object.groupBy(Object.entries(inputs), ([, [, , isRare]]) =>
    isRare ? "rare" : "usual",
  );
  /** @param {typeof usual} rows */
  const fieldsOf = (rows) => rows.map(([name, [label, input]]) => field(label, Object.assign(input, { name })));
  const fields = [...fieldsOf(usual), rare && el("details", {}, el("summary", {}, t("More settings")), fieldsOf(rare))];
  const footer = el("footer", {}, error, actions(cancel, proceed));
  dialog.append(el("form", { onsubmit }, el("div", {}, el("h2", {}, title), content, fields), footer));
  document.body.append(dialog);
  dialog.showModal();
  await new Promise((resolve) => (dialog.onclose = resolve));
  dialog.remove();
  // A browser closes a dialog at a second Escape in any case. The caller then reports the outcome.
  return submitted;
}

/**
 * Asks before an action that cannot be undone.
 * @type {(title: string, verb: string, ...content: Child[]) => Promise<boolean>}
 */
export const confirmed = async (title, verb, ...content) =>
  (await showForm({ title, verb, content, isDangerous: true }, async () => true)) ?? false;
