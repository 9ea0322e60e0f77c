// A part of a page that has a call of its own, and says so if it could not be read.
import { ageLine } from "./age.js";
import { api, showProblems } from "./api.js";
import { fromBroker, t } from "./i18n.js";
import { Forbidden } from "./login.js";
import { actions, button, el, messageOf, note } from "./parts.js";

/** @param {string} why A server's text. */
export const unread = (why) => el("p", { className: "bad wrap" }, t("Could not be read: {}", fromBroker(why)));

/**
 * The panel is empty until `load` is called. It does not refresh itself, because its call is costly or it holds inputs.
 * @param {string} call
 * @param {Fields} fields
 * @param {(result: any) => Node[]} draw
 */
export function panel(call, fields, draw) {
  const node = el("div", { className: "stack" });
  let loads = 0;
  /** @param {unknown} error */
  const explain = (error) => [
    error instanceof Forbidden
      ? el("div", { className: "wrap" }, t("You have no right to see this."), note(error.message))
      : unread(messageOf(error)),
  ];
  async function load() {
    const own = ++loads;
    if (!node.hasChildNodes()) node.append(note(t("Reading…")));
    const age = ageLine();
    age.set(Date.now());
    const nodes = await api(call, fields).then(draw, explain);
    const footer = actions(age, button(t("Refresh"), load));
    if (own === loads) node.replaceChildren(...nodes, footer);
  }
  return Object.assign(node, { load });
}

/**
 * Names the servers that confirmed a change, and shows their remarks as warnings.
 * @param {Row[]} done
 */
export function savedOn(done) {
  const remarks = done.filter((server) => server.remark).map(({ address, remark }) => `${address}: ${remark}`);
  showProblems("remarks", remarks);
  if (remarks.length) scrollTo(0, 0);
  return t("Saved on {}.", done.map((server) => server.address).join(", "));
}

/** @type {(label: string, onclick: () => unknown) => HTMLButtonElement} */
export const rowButton = (label, onclick) => Object.assign(button(label, onclick), { className: "link" });
