// The audit trail: who changed what.
import { api } from "./api.js";
import { time } from "./format.js";
import { t } from "./i18n.js";
import { tellOnPage } from "./mistakes.js";
import { actions, button, card, el, field, go, href, note, select } from "./parts.js";
import { forBroker, valuesOf } from "./results.js";
import { table } from "./table.js";

/** @type {Fields} */
const OUTCOMES = { done: t("done"), refused: t("refused"), failed: t("failed") };

/** @type {Show} */
const json = (value) => el("code", {}, JSON.stringify(value));

/** @type {Column[]} */
const COLUMNS = [
  [t("Time"), "eventTime", time],
  [t("User"), "user"],
  [t("Address"), "address"],
  [t("Action"), "action"],
  [t("Subject"), "subject"],
  [t("Outcome"), "outcome", (outcome) => OUTCOMES[outcome]],
];

/** @param {Row} record */
function detailsOf(record) {
  /** @type {[string, Child][]} */
  const lines = [
    [t("Old values"), record.before && json(record.before, record)],
    [t("New values"), record.after && json(record.after, record)],
    [t("Request"), record.request && json(record.request, record)],
    [t("Remark"), record.remark],
    [t("Tool"), record.via],
    [t("Server"), record.server],
    [t("Similar records left out"), record.omitted && String(record.omitted)],
  ];
  const shown = lines.filter(([, value]) => value).map(([name, value]) => el("div", {}, `${name}: `, value));
  return el("div", {}, shown);
}

/** @type {(fields: Fields) => Page} */
export function audit(fields) {
  /** @type {(label: string, name: string, placeholder?: string) => HTMLElement} */
  const input = (label, name, placeholder = "") =>
    field(label, el("input", { name, value: fields[name] ?? "", placeholder }));
  const outcomes = select([["", t("All")], ...Object.entries(OUTCOMES)], fields.outcome);
  const form = el(
    "form",
    { className: "actions" },
    input(t("User"), "user"),
    input(t("Subject's name"), "name"),
    input(t("Any text"), "text"),
    field(t("Outcome"), Object.assign(outcomes, { name: "outcome" })),
    input(t("From"), "from", "-7d"),
    input(t("To"), "to"),
    el("button", { className: "primary" }, t("Search")),
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    go(href("audit", valuesOf(form)));
  };
  const [list, rest] = [
    table(COLUMNS, t("No records found."), undefined, { detailsOf, hasSearch: false, limit: Infinity }),
    el("div"),
  ];
  /** @type {Row[]} */
  let records = [];

  /** @param {string} [cursor] */
  async function load(cursor) {
    rest.replaceChildren(note(t("Loading…")));
    try {
      const found = await api("audit", forBroker(cursor ? { ...fields, cursor } : fields));
      list.fill((records = [...records, ...found.records]));
      rest.replaceChildren(found.cursor ? actions(button(t("Search older records"), () => load(found.cursor))) : "");
    } catch (error) {
      rest.replaceChildren(tellOnPage(error));
    }
  }

  load();
  return { title: t("Audit trail"), nodes: [card(null, form), card(null, list, rest)] };
}
