// Deletes a topic or a group, or purges a topic, after showing what would be lost.
import { change, preview, warningsOf } from "./api.js";
import { confirmed, showForm } from "./dialogs.js";
import { count, time, zone } from "./format.js";
import { t } from "./i18n.js";
import { Mistake } from "./mistakes.js";
import { button, byId, el, finding, go, note, pairs, sum } from "./parts.js";
import { needing } from "./rights.js";

/** @typedef {import("./editors.js").Kind} Kind */

/** @param {number | null} value */
const amount = (value) =>
  el("span", { className: value === 0 ? "" : "warn" }, value === null ? t("could not be counted") : count(value));

/** @param {Row} plan */
function topicLoss({ cluster, loss }) {
  /** @type {[string, Child][]} */
  const lags = loss.unconsumed
    ? Object.entries(loss.unconsumed).map(([group, lag]) => [t("Not consumed by {}", group), amount(lag)])
    : [[t("Not consumed"), amount(null)]];
  return [
    el("p", {}, t("This deletes the topic from cluster {}, with its messages and all groups' offsets on it.", cluster)),
    pairs([[t("Stored"), amount(loss.messages)], [t("Waiting messages"), amount(loss.waiting)], ...lags]),
  ];
}

/** @param {Row} plan */
const groupLoss = ({ cluster, loss, members }) => [
  el("p", {}, t("This deletes the group from cluster {}, with its offsets, retries and dead letters.", cluster)),
  pairs([
    [t("Not consumed"), amount(loss.unconsumed)],
    [t("Pending retries"), amount(loss.retries)],
    [t("Dead letters"), amount(loss.deadLetters)],
    [t("Members"), amount(members)],
  ]),
  members > 0 && finding(t("Stop its consumers first, or they may create the group again."), null),
];

/** @param {Row} left */
const remainder = ({ topic, isRoute, error }) =>
  finding(
    isRoute
      ? t("A NameServer may still list {}. Run uringmq admin deleteTopic as a user that the NameServers know.", topic)
      : t("Topic {} was not deleted.", topic),
    error,
  );

/** @type {(kind: Kind, name: string) => Promise<undefined>} */
async function remove(kind, name) {
  const plan = await preview(`delete-${kind}-preview`, { name });
  const content = [...(kind === "topic" ? topicLoss(plan) : groupLoss(plan)), ...warningsOf(plan.warnings)];
  /** @type {import("./editors.js").Inputs} */
  const inputs = { typed: [t("Type the name to confirm"), el("input", { required: true, autocomplete: "off" })] };
  const form = { title: t("Delete {}?", name), verb: t("Delete"), content, inputs, isDangerous: true };
  const result = await showForm(form, async ({ typed }) => {
    if (typed.trim() !== name) throw new Mistake("typed", t("That is not {}.", name));
    return change(`delete-${kind}`, { name, cluster: plan.cluster });
  });
  if (!result) return;
  const outcome = el(
    "div",
    { id: "deletion-outcome", role: "status" },
    result.existed
      ? el("p", { className: "good" }, t("{} was deleted.", name))
      : el("p", {}, result.existed === false ? t("{} did not exist.", name) : t("{} is gone, if it existed.", name)),
    result.left.map(remainder),
  );
  // This listener runs after the one that draws the list.
  addEventListener("hashchange", () => byId("page").firstChild?.after(outcome), { once: true });
  go(`#/${kind}s`);
}

/** @type {(kind: Kind, name: string, status: ReturnType<typeof import("./parts.js").statusLine>) => HTMLElement} */
export const deleteButton = (kind, name, status) =>
  Object.assign(
    needing(
      kind === "topic" ? "deleteTopic" : "deleteGroup",
      button(t("Delete"), () => status.report(() => remove(kind, name))),
    ),
    { className: "bad" },
  );

/**
 * Drops what the confirmation has counted, and no message that arrives later.
 * @param {string} topic
 */
export function purge(topic) {
  const before = el("input", { placeholder: t("all messages") });
  /** @type {import("./editors.js").Inputs} */
  const inputs = { before: [t("Only those stored before: 7d, or 2026-01-31 08:00"), before] };
  return showForm({ title: t("Purge {}", topic), verb: t("Preview"), inputs }, async (values) => {
    const plan = await preview("purge-preview", { topic, before: values.before.trim(), zone: zone() });
    const retries = count(sum(plan.brokers, "retries"));
    const content = [
      plan.beforeTime !== null && el("p", {}, t("They were stored before {}.", time(plan.beforeTime))),
      el("p", {}, t("This drops {} POP retries.", plan.mayHaveMoreRetries ? `≥ ${retries}` : retries)),
      note(t("The topic stays. This cannot be undone.")),
      ...warningsOf(plan.warnings),
    ];
    const title = t("Drop {} messages of {}?", count(sum(plan.brokers, "messages")), topic);
    if (!(await confirmed(title, t("Purge"), ...content))) return undefined;
    return t("{} messages were dropped.", count(sum(await change("purge", { topic, ends: plan.ends }), "messages")));
  });
}
