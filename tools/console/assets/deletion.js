// Deletes a topic or a group, after showing what would be lost.
import { api, change } from "./api.js";
import { showForm } from "./dialogs.js";
import { count } from "./format.js";
import { t } from "./i18n.js";
import { button, byId, el, finding, go, pairs } from "./parts.js";
import { needing } from "./rights.js";

/** @typedef {import("./editors.js").Kind} Kind */

/** @param {number | null} value */
const amount = (value) =>
  el("span", { className: value === 0 ? "" : "warn" }, value === null ? t("could not be counted") : count(value));

/** @param {Row} preview */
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

/** @param {Row} preview */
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
  const preview = await api(`delete-${kind}-preview`, { name });
  const content = kind === "topic" ? topicLoss(preview) : groupLoss(preview);
  /** @type {import("./editors.js").Inputs} */
  const inputs = { typed: [t("Type the name to confirm"), el("input", { required: true, autocomplete: "off" })] };
  const form = { title: t("Delete {}?", name), verb: t("Delete"), content, inputs, isDangerous: true };
  const result = await showForm(form, async ({ typed }) => {
    if (typed.trim() !== name) throw new Error(t("That is not {}.", name));
    return change(`delete-${kind}`, { name, cluster: preview.cluster });
  });
  if (!result) return;
  const outcome = el(
    "div",
    { id: "deletion-outcome", role: "status" },
    el("p", { className: "good" }, t("{} was deleted.", name)),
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
