// The timer, delayed and half messages of a topic.
import { ageLine } from "./age.js";
import { api, change } from "./api.js";
import { confirmed } from "./dialogs.js";
import { count, time } from "./format.js";
import { t } from "./i18n.js";
import { request } from "./login.js";
import { topicField } from "./messages.js";
import { tellOnPage } from "./mistakes.js";
import { actions, button, card, el, field, go, href, note, pairs, select, statusLine, tiles } from "./parts.js";
import { valuesOf } from "./results.js";
import { needing } from "./rights.js";
import { table } from "./table.js";

/** @type {Fields} */
const KINDS = {
  timer: t("timer"),
  delayed: t("delayed"),
  half: t("open transaction"),
  discarded: t("discarded transaction"),
};

/** @param {Row} row */
const describe = (row) =>
  pairs([
    [t("Id"), row.id],
    [t("Keys"), row.keys],
    [t("Due"), time(row.dueTime)],
  ]);

/**
 * Does not ask for a login, because it only adds a figure to another page.
 * @param {string} topic
 * @returns {Promise<number>}
 */
export async function countWaiting(topic) {
  const { result, problems } = await request("waiting", { topic });
  if (problems.length) throw new Error(problems[0]);
  return result.timers + result.delayed + result.halves + result.discarded;
}

/** @type {(fields: Fields) => Page} */
export function waiting(fields) {
  const { topic } = fields;
  const [status, figures, list] = [statusLine(), el("div", { className: "tiles" }), el("div")];
  const kind = Object.assign(select([["", t("All")], ...Object.entries(KINDS)], fields.kind), { name: "kind" });
  const key = el("input", { name: "key", value: fields.key ?? "" });
  const form = el(
    "form",
    { className: "actions" },
    topicField(topic),
    field(t("Kind"), kind),
    field(t("Key or id"), key),
    el("button", { className: "primary" }, t("Search")),
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    go(href("waiting", valuesOf(form)));
  };

  /** @type {(call: string, verb: string, question: string, done: string, row: Row) => HTMLButtonElement} */
  const action = (call, verb, question, done, row) =>
    button(verb, () =>
      status.report(async () => {
        if (!(await confirmed(question, verb, describe(row)))) return undefined;
        await change(call, { topic, id: row.id });
        await load();
        return done;
      }),
    );
  /** @type {Show} */
  const actionOf = (kind, row) => {
    if (kind === "timer") {
      const question = t("Cancel this message permanently?");
      return needing("send", action("recall", t("Recall"), question, t("The message was recalled."), row));
    }
    if (kind !== "discarded") return null;
    const question = t("Check this transaction again? A producer may commit it.");
    return needing(
      "recheck",
      action("recheck", t("Check again"), question, t("Transaction checks were resumed."), row),
    );
  };
  /** @type {Column[]} */
  const columns = [
    [t("Id"), "id", (id, row) => el("a", { href: href("messages", { topic, id: row.offsetId }) }, id)],
    [t("Kind"), "kind", (kind) => KINDS[kind]],
    ["", "kind", actionOf],
    [t("Sent at"), "bornTime", time],
    [t("Due"), "dueTime", time],
    [t("Keys"), "keys"],
    [t("Producer group"), "producerGroup"],
    [t("Checks"), "checks", count],
  ];

  /**
   * Those of the pages after the first; the last is that of the page that is shown.
   * @type {string[]}
   */
  let cursors = [];
  /** @type {(label: string, next: string[]) => HTMLElement} */
  const turn = (label, next) =>
    button(label, () => {
      cursors = next;
      load();
    });

  async function load() {
    const age = ageLine();
    age.set(Date.now());
    try {
      const found = await api("waiting", { ...fields, cursor: cursors.at(-1) ?? "" });
      const total = (/** @type {number} */ value) => (found.isPartial ? `≥ ${count(value)}` : count(value));
      figures.replaceChildren(
        ...tiles([
          [t("Timers"), total(found.timers)],
          [t("Delayed"), total(found.delayed)],
          [t("Open transactions"), total(found.halves)],
          [t("Discarded transactions"), total(found.discarded), found.discarded > 0],
        ]),
      );
      const rows = table(columns, fields.key ? t("Nothing matches.") : t("No waiting messages."), found.messages, {
        hasSearch: false,
      });
      const footer = actions(
        cursors.length > 0 && turn(t("Previous page"), cursors.slice(0, -1)),
        found.cursor && turn(t("Next page"), [...cursors, found.cursor]),
        button(t("Refresh"), load),
        age,
      );
      list.replaceChildren(card(t("Messages due first"), rows, el("div", {}, footer)));
    } catch (error) {
      list.replaceChildren(tellOnPage(error));
    }
  }

  list.append(note(topic ? t("Loading…") : t("Choose a topic.")));
  if (topic) load();
  return {
    title: t("Waiting messages"),
    subject: topic ? { topic } : {},
    nodes: [card(null, form, status), figures, list],
  };
}
