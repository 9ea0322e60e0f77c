// The list of topics, and one topic.
import { api } from "./api.js";
import { chart, differences } from "./chart.js";
import { COLUMN, LAG, listPage } from "./cluster.js";
import { deleteButton } from "./deletion.js";
import { create, edit, sendMessage } from "./editors.js";
import { bytes, count, rate, time } from "./format.js";
import { t } from "./i18n.js";
import { actions, button, card, el, href, select, statusLine, tiles } from "./parts.js";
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

/**
 * Brokers have steps of their own, so each is sampled at the steps of the one that has the most.
 * @param {Row[]} brokers
 * @param {number} window 0 for the last minute, 1 for the hour, 2 for the day.
 */
function past(brokers, window) {
  /** @type {Point[][]} */
  const all = brokers.map((broker) => broker.history[window] ?? []).sort((a, b) => b.length - a.length);
  return (all[0] ?? []).map(([ms]) => [
    ms,
    all.reduce((total, steps) => total + (steps.findLast((step) => step[0] <= ms)?.[1] ?? 0), 0),
  ]);
}

/** @type {(fields: Fields) => Page} */
export function topic({ name }) {
  const [figures, status] = [el("div", { className: "tiles" }), statusLine()];
  const [hour, other, rates] = [chart([t("Sent"), t("Delivered")]), chart([t("Sent")]), differences()];
  const period = Object.assign(
    select([
      ["1", t("Last hour")],
      ["0", t("Last minute")],
      ["2", t("Last day")],
    ]),
    { ariaLabel: t("Period") },
  );
  const readers = table(
    [COLUMN.group, ...LAG, COLUMN.delivered, COLUMN.outRate, COLUMN.failed, COLUMN.members],
    t("No group consumes this topic."),
  );
  const permissions = [t("none"), t("write"), t("read"), t("read, write")];
  const brokers = table(
    [COLUMN.broker, [t("Permission"), "perm", (perm) => permissions[(perm >> 1) & 3]], ...SIZE, COLUMN.inRate],
    "",
  );
  /** @type {Row[]} */
  let parts = [];
  const showPeriod = (period.onchange = () => {
    [hour.hidden, other.hidden] = [period.value !== "1", period.value === "1"];
    other.set(past(parts, Number(period.value)));
  });
  /** @param {Row} data */
  const update = ({ total, groups, brokers: fresh }) => {
    figures.replaceChildren(
      ...tiles([
        [t("Messages in per second, last minute"), rate(total.inRate)],
        [t("Sent since broker start"), count(total.inTotal)],
        [t("Stored"), count(total.stored)],
        [t("Lag of all groups"), count(total.lag ?? 0)],
      ]),
    );
    hour.push(...(rates([total.inTotal, total.outTotal]) ?? [total.inRate, total.outRate]));
    brokers.fill((parts = fresh));
    showPeriod();
    readers.fill(groups);
  };
  hour.loadHour({ topic: name });
  const waitingLink = el("a", { href: href("waiting", { topic: name }) }, t("Waiting messages"));
  // The count needs a search on each broker, so it is not refreshed. Without the right to read, the link stays as it is.
  countWaiting(name).then(
    (total) => (waitingLink.textContent = t("Waiting messages: {}", count(total))),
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
    deleteButton("topic", name, status),
    el("a", { href: href("messages", { topic: name }) }, t("Newest messages")),
    waitingLink,
  );
  const load = card(null, actions(el("h2", {}, t("Messages per second")), period), hour, other);
  const nodes = [
    el("div", { className: "toolbar" }, controls, status),
    figures,
    load,
    card(t("Groups"), readers),
    card(t("Brokers"), brokers),
    storage,
    producersCard(name),
  ];
  return { title: name, section: "topics", subject: { topic: name }, nodes, call: "topic", update };
}
