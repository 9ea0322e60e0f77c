// The forms that create and edit topics and groups, send a message, and reset offsets. Those that stay on their page
// return the text for its status line.
import { api, change, showProblems } from "./api.js";
import { attributeFields } from "./attributes.js";
import { confirmed, showForm } from "./dialogs.js";
import { count, flagged, time, zone } from "./format.js";
import { t } from "./i18n.js";
import { el, go, href, messageOf, note, select } from "./parts.js";
import { table } from "./table.js";

/** @typedef {"topic" | "group"} Kind */
/** @typedef {Record<string, [string, import("./dialogs.js").Input]>} Inputs */

/** @param {number} value */
const number = (value) => el("input", { type: "number", min: "0", required: true, value: String(value) });

/** @param {boolean} value */
const yesOrNo = (value) =>
  select(
    [
      ["true", t("yes")],
      ["false", t("no")],
    ],
    String(value),
  );

/**
 * `false` leaves the order to each topic, unless `updateSubGroup -o false` has set `ignoresOrder`. No form changes that.
 * @param {Row} group
 */
const order = ({ consumeMessageOrderly, ignoresOrder }) =>
  select(
    [
      ["false", ignoresOrder ? t("never") : t("on FIFO and ordered topics")],
      ["true", t("always")],
    ],
    String(consumeMessageOrderly),
  );

/** @type {(kind: Kind, settings: Row) => Inputs} */
function inputsOf(kind, settings) {
  if (kind === "group") {
    return {
      consumeEnable: [t("May consume"), yesOrNo(settings.consumeEnable)],
      consumeMessageOrderly: [t("Consumes in order"), order(settings)],
      consumeBroadcastEnable: [t("May broadcast"), yesOrNo(settings.consumeBroadcastEnable)],
      retryMaxTimes: [t("Retries before a dead letter"), number(settings.retryMaxTimes)],
    };
  }
  /** @type {[string, string][]} */
  const permissions = [t("none"), t("write"), t("read"), t("read, write")].map((text, index) => [
    String((index << 1) | (settings.perm & 1)),
    text,
  ]);
  return {
    writeQueueNums: [t("Queues to write, on each broker"), number(settings.writeQueueNums)],
    readQueueNums: [t("Queues to read, on each broker"), number(settings.readQueueNums)],
    perm: [t("Permission"), select(permissions, String(settings.perm))],
  };
}

/** @param {Kind} kind */
export async function create(kind) {
  const defaults = await api("settings", { [kind]: "*" }).catch((error) =>
    showProblems("settings", [messageOf(error)]),
  );
  if (!defaults) return;
  const [own, attributes] = [inputsOf(kind, defaults), attributeFields(kind, {}, true)];
  /** @type {Inputs} */
  const inputs = {
    name: [t("Name"), el("input", { required: true })],
    ...own,
    ...attributes.inputs,
    cluster: [t("Cluster, if there are several"), el("input")],
  };
  const title = kind === "topic" ? t("Create a topic") : t("Create a group");
  const name = await showForm({ title, verb: t("Create"), inputs }, async (values) => {
    await change(`save-${kind}`, {
      ...Object.fromEntries(Object.keys(own).map((key) => [key, values[key]])),
      attributes: attributes.changes(),
      cluster: values.cluster,
      name: values.name.trim(),
      create: "true",
    });
    return values.name.trim();
  });
  if (name) go(href(kind, { name }));
}

/**
 * Sends only the settings that were changed, so the others keep their values on each broker.
 * @type {(kind: Kind, name: string, settings: Row) => Promise<string | undefined>}
 */
export function edit(kind, name, settings) {
  const [own, attributes] = [inputsOf(kind, settings), attributeFields(kind, settings.attributes ?? {}, false)];
  const inputs = { ...own, ...attributes.inputs };
  return showForm({ title: t("Edit {}", name), verb: t("Save"), inputs }, async (values) => {
    const changed = Object.entries(values).filter(([key, value]) => key in own && value !== String(settings[key]));
    if (attributes.changes()) changed.push(["attributes", attributes.changes()]);
    if (changed.length === 0) return t("Nothing was changed.");
    const lines = changed.map(([key, value]) =>
      note(key === "attributes" ? value : `${key}: ${settings[key]} → ${value}`),
    );
    if (kind === "topic" && attributes.changes()) {
      const dropped = await api("limit-preview", { name, attributes: attributes.changes() });
      if (dropped > 0)
        lines.push(el("p", {}, t("This drops up to {} messages at once, and cannot be undone.", count(dropped))));
    }
    if (!(await confirmed(t("Change {}?", name), t("Change"), ...lines))) return undefined;
    return t("Saved on {}.", (await change(`save-${kind}`, { ...Object.fromEntries(changed), name })).join(", "));
  });
}

/** @param {string} topic */
export function sendMessage(topic) {
  /** @type {Inputs} */
  const inputs = {
    body: [t("Body"), el("textarea", { required: true, rows: 5 })],
    keys: [t("Keys"), el("input")],
    tag: [t("Tag"), el("input")],
    properties: [t("Properties, one NAME=VALUE on each line"), el("textarea", { rows: 2 })],
    delay: [t("Delay, such as 90s, 5m or 2h"), el("input")],
  };
  return showForm({ title: t("Send to {}", topic), verb: t("Send"), inputs }, async (values) => {
    const { status, id } = await change("send", { ...values, topic });
    return `${status} ${id}`;
  });
}

/**
 * Shows the offsets before and after, and asks.
 * @param {string} group
 * @param {string[]} topics
 */
export function resetOffsets(group, topics) {
  /** @type {Inputs} */
  const inputs = {
    topic: [
      t("Topic"),
      topics.length ? select(topics.map((topic) => [topic, topic])) : el("input", { required: true }),
    ],
    time: [t("To this time: 1h, 2026-01-31 08:00, or now"), el("input", { required: true })],
  };
  return showForm(
    { title: t("Reset the offsets of {}", group), verb: t("Preview"), inputs },
    async ({ topic, time: typed }) => {
      const preview = await api("reset-preview", { group, topic, time: typed, zone: zone() });
      /** @param {number | null} value */
      const known = (value) => (value === null ? t("an unknown number of") : count(value));
      /** @param {Row} reset */
      const effect = ({ repeated, skipped, retries }) => {
        const moved =
          skipped === null
            ? t("How many messages are delivered again or skipped is unknown.")
            : t("{} messages are delivered again, and {} are skipped.", count(repeated), count(skipped));
        return retries === 0 ? moved : `${moved} ${t("This drops {} POP retries.", known(retries))}`;
      };
      const queues = table(
        [
          [t("Broker"), "broker"],
          [t("Queue"), "queue", count],
          [t("Before"), "before", count],
          [t("After"), "offset", count],
          [t("Repeated"), "repeated", flagged],
          [t("Skipped"), "skipped", flagged],
        ],
        "",
        preview.queues,
      );
      const title =
        preview.time < 0 ? t("Skip to the end of {}?", topic) : t("Reset {} to {}?", topic, time(preview.time));
      if (!(await confirmed(title, t("Reset"), el("p", {}, effect(preview)), queues))) return undefined;
      return effect(await change("reset", { group, topic, time: String(preview.time) }));
    },
  );
}
