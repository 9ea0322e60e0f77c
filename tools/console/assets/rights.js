// Disables the buttons of changes that the user may not make. The brokers still authorize each call.
import { t } from "./i18n.js";
import { request } from "./login.js";

/**
 * The user's rights on the current page, by their names in tools/console/src/rights.rs. One that is missing is granted.
 * @type {Record<string, boolean>}
 */
let granted = {};
let loads = 0;

/** @param {HTMLButtonElement} button */
function showRight(button) {
  button.disabled = granted[button.dataset.right ?? ""] === false;
  button.title = button.disabled ? t("You have no right to do this.") : "";
}

/** @type {(right: string, button: HTMLButtonElement) => HTMLButtonElement} */
export function needing(right, button) {
  button.dataset.right = right;
  showRight(button);
  return button;
}

/** @param {Fields} subject The topic or the group of the page. */
export async function loadRights(subject) {
  const own = ++loads;
  const response = sessionStorage.token && (await request("rights", subject).catch(() => null));
  if (own !== loads) return;
  granted = response?.result?.changes ?? {};
  document.body.classList.toggle("restricted", response?.result?.cluster === false);
  for (const button of document.querySelectorAll("button")) if (button.dataset.right) showRight(button);
}
