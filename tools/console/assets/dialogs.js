// Modal forms and confirmations.
import { t } from "./i18n.js";
import { actions, button, el, field, messageOf } from "./parts.js";

/** @typedef {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} Input */

/**
 * Shows a form until `submit` succeeds or the user cancels. An error stays in the form, with what was typed.
 * @template T
 * @param {{ title: string, verb: string, content?: Child[], inputs?: Record<string, [label: string, input: Input]>, isDangerous?: boolean }} form
 * @param {(values: Fields) => Promise<T | undefined>} submit Returns undefined to keep the form open.
 * @returns {Promise<T | undefined>}
 */
export async function showForm({ title, verb, content = [], inputs = {}, isDangerous = false }, submit) {
  const [dialog, error] = [el("dialog", { ariaLabel: title }), el("p", { className: "bad", role: "alert" })];
  const [cancel, proceed] = [
    button(t("Cancel"), () => dialog.close()),
    el("button", { className: isDangerous ? "danger" : "primary" }, verb),
  ];
  cancel.autofocus = isDangerous;
  /** @type {T | undefined} */
  let result;
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    [proceed.disabled, error.textContent] = [true, ""];
    try {
      result = await submit(Object.fromEntries(Object.entries(inputs).map(([name, [, input]]) => [name, input.value])));
      if (result !== undefined) dialog.close();
    } catch (cause) {
      error.textContent = messageOf(cause);
    }
    proceed.disabled = false;
  };
  const fields = Object.values(inputs).map(([label, input]) => field(label, input));
  dialog.append(el("form", { onsubmit }, el("h2", {}, title), content, fields, error, actions(cancel, proceed)));
  document.body.append(dialog);
  dialog.showModal();
  await new Promise((resolve) => (dialog.onclose = resolve));
  dialog.remove();
  return result;
}

/**
 * Asks before an action that cannot be undone.
 * @type {(title: string, verb: string, ...content: Child[]) => Promise<boolean>}
 */
export const confirmed = async (title, verb, ...content) =>
  (await showForm({ title, verb, content, isDangerous: true }, async () => true)) ?? false;
