// The form fields for the attributes of a topic or a group.
import { t } from "./i18n.js";
import { el, select } from "./parts.js";

/**
 * @typedef {object} Attribute
 * @property {string} label
 * @property {string} [placeholder] What applies if the field is empty.
 * @property {[value: string, label: string][]} [choices] The first applies if the attribute is not set.
 * @property {boolean} [isFixed] It can only be set when the topic is created.
 */

const TYPES = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "LITE", "MIXED", "UNSPECIFIED"];

/** @type {Record<import("./editors.js").Kind, Record<string, Attribute>>} */
const ATTRIBUTES = {
  topic: {
    "message.type": { label: t("Message type"), choices: TYPES.map((type) => [type, type]) },
    "cleanup.policy": {
      label: t("Keeps"),
      choices: [
        ["DELETE", t("all messages, until they expire")],
        ["COMPACTION", t("the newest message of each key")],
      ],
      isFixed: true,
    },
    "reserve.time": {
      label: t("Retention, even if consumed: hours, or such as 365d"),
      placeholder: t("the broker's default"),
    },
    "max.age": {
      label: t("Age limit, even if unconsumed: hours, or such as 7d"),
      placeholder: t("no limit"),
    },
    "max.bytes": {
      label: t("Size limit on each broker, even if unconsumed: such as 10GiB"),
      placeholder: t("no limit"),
    },
    "dedup.window": {
      label: t("Deduplication window: seconds, or such as 10m"),
      placeholder: t("5m, only with a DEDUP_KEY"),
    },
    "dedup.by": {
      label: t("Deduplicates"),
      choices: [
        ["ID", t("all messages, if a window is set")],
        ["KEY", t("only messages with a DEDUP_KEY")],
      ],
    },
  },
  group: {
    "consume.rate": { label: t("Rate limit: messages per second on each broker"), placeholder: t("no limit") },
    "subscription.strict": {
      label: t("Refuses members whose subscriptions differ"),
      choices: [
        ["", t("once members disagree")],
        ["true", t("always")],
        ["false", t("never")],
      ],
    },
  },
};

/**
 * @param {import("./editors.js").Kind} kind
 * @param {Fields} present The attributes that are set.
 * @param {boolean} isNew
 */
export function attributeFields(kind, present, isNew) {
  const fields = Object.entries(ATTRIBUTES[kind])
    .filter(([, attribute]) => isNew || !attribute.isFixed)
    .map(([key, { label, choices, placeholder }]) => {
      const input = choices ? select(choices, present[key]) : el("input", { placeholder, value: present[key] ?? "" });
      return { key, label, input, before: input.value };
    });
  const unlisted = Object.entries(present)
    .filter(([key]) => !fields.some((field) => field.key === key))
    .map(([key, value]) => `${key}=${value}`);
  const others = el("input", { placeholder: "name=value,-name" });
  /** @type {import("./editors.js").Inputs} */
  const inputs = {
    ...Object.fromEntries(fields.map(({ key, label, input }) => [key, [label, input]])),
    others: [
      unlisted.length ? t("Other attributes (current: {})", unlisted.join(", ")) : t("Other attributes"),
      others,
    ],
  };

  /** What the user has changed, in the form that a broker takes. */
  function changes() {
    const edits = fields
      .map(({ key, input, before }) => ({ key, before, value: input.value.trim() }))
      .filter(({ before, value }) => value !== before)
      .map(({ key, value }) => (value ? `+${key}=${value}` : `-${key}`));
    return [...edits, others.value.trim()].filter(Boolean).join(",");
  }

  return { inputs, changes };
}
