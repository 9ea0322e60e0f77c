// The list of topics, and one topic.
import { api } from "./api.js";
import { rateCard } from "./chart.js";
import { COLUMN, LAG, listPage, periodsNote } from "./cluster.js";
import { deleteButton, purge } from "./deletion.js";
import { create, edit, sendMessage } from "./editors.js";
import { bytes, count, rate, time } from "./format.js";
import { t } from "./i18n.js";
import { actions, button, card, el, href, statusLine, tiles } from "./parts.js";
import { needing } from "./rights.js";
import { table } from "./table.js";
import { producersCard, storageCard } from "./topic-facts.js";
import { importMessages } from "./transfer.js";
import { countWaiting } from "./waiting.js";

/** @type {Column[]} */
const SIZE = [
  [t("Queues"), "queues", count],
  [t("Stored"), "stored", count],
  [t("On disk"), "diskBytes", bytes],
  [t("Oldest on disk"), "diskOldestTime", time],
];

export const topics = () =>
  listPage({
    title: t("Topics"),
    call: "topics",
    key: "topic",
    columns: [
      COLUMN.topic,
      ...SIZE,
      [t("Sent"), "inTotal", count],
      COLUMN.inRate,
      COLUMN.delivered,
      COLUMN.outRate,
      COLUMN.lag,
    ],
    isSystem: (row) => row.system || /^%(RETRY|DLQ)%/.test(row.topic),
    create: needing(
      "saveTopic",
      button(t("Create a topic"), () => create("topic")),
    ),
  });

/** @type {(fields: Fields) => Page} */
export function topic({ name }) {
  const [figures, status] = [el("div", { className: "tiles" }), statusLine()];
  const readers = table(
    [COLUMN.group, ...LAG, COLUMN.delivered, COLUMN.outRate, COLUMN.failed, COLUMN.members],
    t("No group consumes this topic."),
  );
  const permissions = [t("none"), t("write"), t("read"), t("read, write")];
  const brokers = table(
    [COLUMN.broker, [t("Permission"), "perm", (perm) => permissions[(perm >> 1) & 3]], ...SIZE, COLUMN.inRate],
    "",
  );
  /** @param {Row} data */
  const update = ({ total, groups, brokers: fresh }) => {
    figures.replaceChildren(
      ...tiles([
        [t("Messages in per second, over up to a minute"), rate(total.inRate)],
        [t("Sent since broker start"), count(total.inTotal)],
        [t("Stored"), count(total.stored)],
        [t("Lag of all groups"), total.lag === null ? "–" : count(total.lag)],
      ]),
    );
    brokers.fill(fresh);
    readers.fill(groups);
  };
  const waitingLink = el("a", { href: href("waiting", { topic: name }) }, t("Waiting messages"));
  // The count needs a search on each broker, so it is not refreshed. Without the right to read, the link stays as it is.
  countWaiting(name).then(
    (total) => (waitingLink.textContent = t("Waiting messages: {}, at {}", count(total), time(Date.now()).slice(11))),
    () => {},
  );
  const storage = storageCard(name);
  const editTopic = async () => edit("topic", name, await api("settings", { topic: name }));
  const controls = actions(
    needing(
      "send",
      button(t("Send a message"), () => status.report(() => sendMessage(name))),
    ),
    needing(
      "send",
      button(t("Import"), () => status.report(() => importMessages(name, status))),
    ),
    needing(
      "saveTopic",
      button(t("Edit"), () => status.report(editTopic).then(storage.load)),
    ),
    needing(
      "deleteTopic",
      button(t("Purge"), () => status.report(() => purge(name)).then(storage.load)),
    ),
    deleteButton("topic", name, status),
    el("a", { href: href("messages", { topic: name }) }, t("Newest messages")),
    waitingLink,
  );
  const load = rateCard([t("Sent"), t("Delivered")], { topic: name });
  const nodes = [
    el("div", { className: "toolbar" }, controls, status),
    figures,
    load,
    card(t("Groups"), readers),
    card(t("Brokers"), brokers),
    storage,
    producersCard(name),
    periodsNote(),
  ];
  return { title: name, section: "topics", subject: { topic: name }, nodes, call: "topic", update };
}
