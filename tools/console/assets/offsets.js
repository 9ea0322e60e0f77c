// The forms that change what a group reads next. Each returns the text for the page's status line.
import { change, preview, warningsOf } from "./api.js";
import { confirmed, showForm } from "./dialogs.js";
import { count, flagged, time, zone } from "./format.js";
import { t } from "./i18n.js";
import { savedOn } from "./panel.js";
import { el, note, suggestions } from "./parts.js";
import { table } from "./table.js";

/** @type {Column[]} */
const PLACE = [
  [t("Broker"), "broker"],
  [t("Queue"), "queue", count],
];
/** @type {Column} */
const AFTER = [t("After"), "offset", count];
/** @type {Column[]} */
const MOVES = [
  ...PLACE,
  [t("Before"), "before", count],
  AFTER,
  [t("Repeated"), "repeated", flagged],
  [t("Skipped"), "skipped", flagged],
];

const required = () => el("input", { required: true });

/**
 * The counts are upper bounds, because the group's filter may leave messages out.
 * @param {Row} move
 */
function effectOf({ repeated, skipped, retries }) {
  const moved =
    skipped === null
      ? t("How many messages are delivered again or skipped is unknown.")
      : t("At most {} messages are delivered again, and at most {} are skipped.", count(repeated), count(skipped));
  const dropped = retries === null ? t("an unknown number of") : count(retries);
  return retries === 0 ? moved : `${moved} ${t("This drops {} POP retries.", dropped)}`;
}

/**
 * Shows the offsets before and after, and asks.
 * @param {string} group
 * @param {string[]} topics
 */
export function resetOffsets(group, topics) {
  const topicInput = el("input", { required: true, value: topics.length === 1 ? topics[0] : "" });
  const known = suggestions(topicInput, "known-topics");
  known.fill(topics);
  /** @type {import("./editors.js").Inputs} */
  const inputs = {
    topic: [t("Topic"), topicInput],
    time: [t("To this time: 1h, 2026-01-31 08:00, or now"), el("input")],
    broker: [t("Only on this broker"), el("input")],
    queue: [t("Only this queue"), el("input", { type: "number", min: "0" })],
    offset: [t("To this offset of that queue, in place of a time"), el("input", { type: "number", min: "0" })],
  };
  const form = { title: t("Reset the offsets of {}", group), verb: t("Preview"), content: [known], inputs };
  return showForm(form, async (values) => {
    const [topic, { offset }] = [values.topic.trim(), values];
    const fields = { ...values, group, topic, broker: values.broker.trim(), zone: zone() };
    const plan = await preview("reset-preview", fields);
    const toEnd = plan.time < 0;
    const title = toEnd ? t("Skip to the end of {}?", topic) : t("Reset {} to {}?", topic, offset || time(plan.time));
    const content = [
      el("p", {}, effectOf(plan)),
      note(
        toEnd
          ? t("Messages that arrive before you confirm are skipped too.")
          : t("Messages that the group consumes before you confirm come on top."),
      ),
      ...warningsOf(plan.warnings),
      table(MOVES, "", plan.queues),
    ];
    if (!(await confirmed(title, t("Reset"), ...content))) return undefined;
    return effectOf(await change("reset", { ...fields, time: offset ? "" : String(plan.time) }));
  });
}

/** @param {string} group */
export function copyOffsets(group) {
  /** @type {import("./editors.js").Inputs} */
  const inputs = { source: [t("From the group"), required()], topic: [t("Topic"), required()] };
  return showForm({ title: t("Copy offsets to {}", group), verb: t("Preview"), inputs }, async (values) => {
    const fields = { group, source: values.source.trim(), topic: values.topic.trim() };
    const plan = await preview("clone-offsets-preview", fields);
    const content = [
      el("p", {}, effectOf(plan)),
      ...warningsOf(plan.warnings),
      table([...PLACE, AFTER], "", plan.queues),
    ];
    const title = t("Move {} to the offsets of {}?", group, fields.source);
    if (!(await confirmed(title, t("Copy"), ...content))) return undefined;
    await change("clone-offsets", { ...fields, queues: JSON.stringify(plan.queues) });
    return effectOf(plan);
  });
}

/** @param {string} group */
export function allowReading(group) {
  const content = [note(t("A broker can forbid a group to read one topic. This lifts that ban."))];
  /** @type {import("./editors.js").Inputs} */
  const inputs = { topic: [t("Topic"), required()] };
  return showForm({ title: t("Lift a ban of {}", group), verb: t("Allow"), content, inputs }, async ({ topic }) => {
    const done = await change("allow-reading", { group, topic: topic.trim() });
    return done.length ? savedOn(done) : t("Nothing was changed.");
  });
}
