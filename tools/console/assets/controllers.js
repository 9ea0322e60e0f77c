// The controllers, and the replicas among which they elect masters.
import { COLUMN } from "./cluster.js";
import { count } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import { panel, unread } from "./panel.js";
import { card, el, finding, note } from "./parts.js";
import { table } from "./table.js";

/** @type {Show} */
const yesOrNo = (holds) => el("span", { className: holds ? "good" : "bad" }, holds ? t("yes") : t("no"));

/** @type {Column[]} */
const MEMBERS = [
  [t("Controller"), "address"],
  [t("Role"), "role"],
  [t("State"), "state", (text, row) => el("span", { className: row.problem ? "bad wrap" : "good" }, text)],
];
/** @type {Column[]} */
const REPLICAS = [
  COLUMN.broker,
  [t("Id"), "id", count],
  [t("Address"), "address"],
  [t("Role"), "master", (isMaster) => (isMaster ? t("master") : t("slave"))],
  [t("Alive"), "alive", yesOrNo],
  [t("In the SyncStateSet"), "inSync", yesOrNo],
  [t("Master epoch"), "masterEpoch", count],
];

/** @param {Row} row */
function cardOf({ broker, controllers: { error, members, leader, replicas } }) {
  if (error) return card(broker, unread(error));
  if (members.length === 0)
    return card(broker, note(t("This broker group uses no controller, so no master is elected if its own fails.")));
  /** @param {Row} member */
  const described = (member) => ({
    ...member,
    role: leader && !member.problem ? (member.address === leader ? t("leader") : t("follower")) : null,
    state: member.problem ? fromBroker(member.problem) : t("responds"),
  });
  return card(
    t("As {} sees them", broker),
    !leader &&
      finding(t("No leader responds. The replicas could not be read, and no failover is possible."), null, true),
    table(MEMBERS, "", members.map(described)),
    leader && [el("h3", {}, t("Replicas")), table(REPLICAS, t("No broker is registered."), replicas)],
  );
}

/** @returns {Page} */
export function controllers() {
  const content = panel("controllers", {}, (rows) =>
    rows.length ? rows.map(cardOf) : [note(t("No broker is registered."))],
  );
  content.load();
  return { title: t("Controllers"), nodes: [content] };
}
