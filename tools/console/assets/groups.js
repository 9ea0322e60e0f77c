// The list of groups, and one group with the causes of its lag and its failures.
import { api } from "./api.js";
import { chart, rateCard } from "./chart.js";
import { COLUMN, LAG, listPage } from "./cluster.js";
import { deleteButton } from "./deletion.js";
import { create, edit } from "./editors.js";
import { count, numeric, rate, span } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import { saveState } from "./members.js";
import { allowReading, copyOffsets, resetOffsets } from "./offsets.js";
import { rowButton } from "./panel.js";
import { actions, button, card, el, finding, href, note, statusLine, sum, tiles } from "./parts.js";
import { needing } from "./rights.js";
import { table } from "./table.js";

export const groups = () =>
  listPage({
    title: t("Groups"),
    call: "groups",
    key: "group",
    columns: [
      COLUMN.group,
      COLUMN.members,
      [t("Mode"), "mode"],
      COLUMN.lag,
      COLUMN.oldest,
      COLUMN.delivered,
      COLUMN.outRate,
      COLUMN.failed,
      COLUMN.deadLetters,
    ],
    isSystem: (row) => row.system,
    create: needing(
      "saveGroup",
      button(t("Create a group"), () => create("group")),
    ),
  });

/** @type {Column[]} */
const PLACE = [COLUMN.topic, COLUMN.broker, [t("Queue"), "queue", count]];
/** @type {Column[]} */
const QUEUES = [
  ...PLACE,
  [t("End"), "end", count],
  [t("Committed"), "committed", count],
  ...LAG,
  [t("Last pull"), "lastPullMs", numeric((ms) => t("{} ago", span(ms)))],
  [t("Pulled by"), "pulledBy"],
  [t("Locked by"), "lockedBy"],
];
/** @type {Column[]} */
const BLOCKING = [
  ...PLACE,
  [t("Offset"), "offset", count],
  [t("Age"), "ageMs", span],
  [t("Message id"), "id", (id, row) => el("a", { href: href("messages", { topic: row.topic, id }) }, id)],
];

/**
 * Null if the brokers know the lag on none of the group's topics, as for a group that broadcasts.
 * @param {Row[]} topics
 */
const lagOf = (topics) => (topics.length > 0 && topics.every((row) => row.lag === null) ? null : sum(topics, "lag"));

/** @param {number | null} lag */
function withoutFindings(lag) {
  if (lag === null) return t("The brokers do not know this group's lag.");
  return lag > 0 ? t("No fault was found: its queues are being pulled.") : t("The group has no lag.");
}

/** @param {{ topics: Row[], members: Row[], failures: Row }} data */
function figuresOf({ topics, members, failures }) {
  const oldest = Math.max(0, ...topics.map((row) => row.oldestMs ?? 0));
  const lag = lagOf(topics);
  return tiles([
    [t("Lag"), lag === null ? "–" : count(lag)],
    [t("Oldest waiting"), oldest ? span(oldest) : "–"],
    [t("Failed, last minute"), `${rate(failures.failedPercent)} %`, failures.failedPercent > 0],
    [t("Retrying"), count(failures.retrying)],
    [t("Dead letters, not redriven"), count(failures.notRedriven), failures.notRedriven > 0],
    [t("Members"), count(members.length)],
  ]);
}

/** @type {(fields: Fields) => Page} */
export function group({ name }) {
  const [figures, findings, status] = [el("div", { className: "tiles" }), el("div", { id: "findings" }), statusLine()];
  const lag = chart([t("Lag")], "lag-history", () => ({ group: name }));
  const load = rateCard([t("Delivered"), t("Failed")], { group: name }, ["#10b981", "#ef4444"]);
  const [queues, blocking] = [table(QUEUES, t("The group has no offsets.")), table(BLOCKING, "")];
  const blockers = Object.assign(card(t("Messages that hold up a queue"), blocking), { id: "blocking", hidden: true });
  const memberStatus = statusLine();
  const members = table(
    [
      [t("Client"), "client"],
      [t("Address"), "address"],
      [t("Language"), "language"],
      [t("Subscribes to"), "subscribes"],
      ["", "client", (client) => rowButton(t("State"), () => memberStatus.report(() => saveState(name, client)))],
    ],
    t("No member is connected."),
  );
  /** @type {string[]} */
  let topics = [];
  /** @param {Record<"topics" | "members" | "queues" | "blocking" | "findings", Row[]> & { failures: Row }} data */
  const update = (data) => {
    const behind = lagOf(data.topics);
    const found = data.findings.map(({ cause, remedy }) => finding(fromBroker(cause), remedy));
    figures.replaceChildren(...figuresOf(data));
    findings.replaceChildren(...(found.length ? found : [note(withoutFindings(behind))]));
    blockers.hidden = data.blocking.length === 0;
    blocking.fill(data.blocking);
    queues.fill(data.queues);
    members.fill(data.members);
    topics = data.topics.map((row) => row.topic).filter((topic) => !topic.startsWith("%RETRY%"));
  };
  const editGroup = async () => edit("group", name, await api("settings", { group: name }));
  const controls = actions(
    needing(
      "reset",
      button(t("Reset offsets"), () => status.report(() => resetOffsets(name, topics))),
    ),
    needing(
      "commit",
      button(t("Copy offsets"), () => status.report(() => copyOffsets(name))),
    ),
    needing(
      "reset",
      button(t("Lift a ban"), () => status.report(() => allowReading(name))),
    ),
    needing(
      "saveGroup",
      button(t("Edit"), () => status.report(editGroup)),
    ),
    deleteButton("group", name, status),
    el("a", { href: href("dead-letters", { group: name }) }, t("Dead letters")),
    el("a", { href: href("waiting", { topic: `%RETRY%${name}` }) }, t("Pending retries")),
  );
  const charts = el(
    "div",
    { className: "columns" },
    load,
    Object.assign(card(t("Lag in the last hour"), lag), { id: "lag-chart" }),
  );
  const nodes = [
    el("div", { className: "toolbar" }, controls, status),
    figures,
    card(t("Why is this group behind or failing?"), findings),
    blockers,
    charts,
  ];
  return {
    title: name,
    section: "groups",
    subject: { group: name },
    nodes: [
      ...nodes,
      card(t("Queues"), queues),
      card(t("Members"), members, memberStatus),
      note(t("A lag also counts the messages that the group's filter will leave out.")),
    ],
    call: "group",
    update,
  };
}
