// Tells a mistake in a form at its field, in the page's language.
import { fromBroker, t } from "./i18n.js";
import { el, failure, visibleInputs } from "./parts.js";

/** A mistake that the page itself has found. */
export class Mistake extends Error {
  /** @param {string} field The input's name. */
  constructor(field, message = "") {
    super(message);
    this.field = field;
  }
}

/** @param {Element | null} form */
export function clearMistakes(form) {
  for (const node of form?.querySelectorAll(".mistake") ?? []) node.remove();
  for (const input of form?.querySelectorAll("[aria-invalid]") ?? []) input.ariaInvalid = null;
}

/** @type {(input: HTMLInputElement, text: string) => void} */
function showAt(input, text) {
  clearMistakes(input.form);
  const node = el("span", { className: "bad mistake", role: "alert" }, text);
  input.after(node);
  input.closest("details")?.toggleAttribute("open", true);
  input.ariaInvalid = "true";
  input.focus();
  node.scrollIntoView({ block: "nearest" });
  input.addEventListener("input", () => clearMistakes(input.form), { once: true });
}

/** @param {string} text */
const wordsOf = (text) => text.split(/[\s,;，；、'"=:()[\]]+/).map((word) => word.replace(/^[+-]|\.$/g, ""));

/**
 * Finds the input that a server's error is about, and what to say there. The console's own calls name the field. A
 * broker names a key, or repeats a word that was typed.
 * @type {(inputs: HTMLInputElement[], english: string) => [HTMLInputElement | undefined, string]}
 */
function blame(inputs, english) {
  const [, name, typed, why] = /^the field (\w+) (?:is '(.*?)'; (.*))?/s.exec(english) ?? [];
  if (name)
    return [inputs.find((input) => input.name === name), why ? `'${typed}': ${fromBroker(why)}` : fromBroker(english)];
  const reason = english.replace(/^\S+: [A-Z_]+: /, "");
  const said = new Set(wordsOf(reason).filter(Boolean));
  const isNamed = (/** @type {HTMLInputElement} */ input) => /[.A-Z]/.test(input.name) && said.has(input.name);
  const isQuoted = (/** @type {HTMLInputElement} */ input) =>
    input.type === "text" && wordsOf(input.value).some((word) => /\D/.test(word) && said.has(word));
  // The refusal of an unknown key lists the known ones, so what was typed counts for more.
  const quoted = inputs.filter(isQuoted);
  return [quoted.find(isNamed) ?? quoted[0] ?? inputs.find(isNamed), fromBroker(reason)];
}

/**
 * Shows an error at its field of `form`. If it has none, returns a line to show it elsewhere.
 * @type {(form: Element | null, error: unknown) => HTMLElement | ""}
 */
export function tell(form, error) {
  const inputs = visibleInputs(form);
  const [input, text] =
    error instanceof Mistake
      ? [inputs.find((it) => it.name === error.field), error.message]
      : blame(inputs, error instanceof Error && typeof error.cause === "string" ? error.cause : "");
  if (!input) return Object.assign(failure(error), { role: "alert" });
  showAt(input, text);
  return "";
}

/** As `tell`, for the search form of the current page. */
export const tellOnPage = (/** @type {unknown} */ error) => tell(document.querySelector("main form"), error);

/** @param {HTMLInputElement} input */
function whyInvalid({ validity, min, max }) {
  if (validity.valueMissing) return t("This is needed.");
  return max ? t("Give a whole number from {} to {}.", min, max) : t("Give a whole number of at least {}.", min);
}

// The browser's own messages are in its language, not the page's.
addEventListener(
  "invalid",
  (event) => {
    event.preventDefault();
    const input = /** @type {HTMLInputElement} */ (event.target);
    if (input.form?.querySelector(":invalid") === input) showAt(input, whyInvalid(input));
  },
  true,
);
