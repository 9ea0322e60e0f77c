// The timer, delayed and half messages of a topic.
import { api, change } from "./api.js";
import { confirmed } from "./dialogs.js";
import { count, time } from "./format.js";
import { t } from "./i18n.js";
import { request } from "./login.js";
import { topicField } from "./messages.js";
import { button, card, el, failure, field, go, href, note, select, statusLine, tiles } from "./parts.js";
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
  const id = el("input", { name: "id", value: fields.id ?? "" });
  const form = el(
    "form",
    { className: "actions" },
    topicField(topic),
    field(t("Kind"), kind),
    field(t("Message id"), id),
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
        if (!(await confirmed(question, verb, el("code", {}, row.id)))) return undefined;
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

  async function load() {
    try {
      const found = await api("waiting", fields);
      figures.replaceChildren(
        ...tiles([
          [t("Timers"), count(found.timers)],
          [t("Delayed"), count(found.delayed)],
          [t("Open transactions"), count(found.halves)],
          [t("Discarded transactions"), count(found.discarded), found.discarded > 0],
        ]),
      );
      list.replaceChildren(card(t("Messages due first"), table(columns, t("No waiting messages."), found.messages)));
    } catch (error) {
      list.replaceChildren(card(null, failure(error)));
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
