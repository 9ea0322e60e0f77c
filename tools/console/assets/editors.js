// The forms that create and edit topics and groups, and send a message. Those that stay on their page return the text
// for its status line.
import { api, change, preview, showProblems, warningsOf } from "./api.js";
import { attributeFields } from "./attributes.js";
import { confirmed, showForm } from "./dialogs.js";
import { count } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import { Mistake } from "./mistakes.js";
import { el, finding, go, href, messageOf, pairs, select } from "./parts.js";

/** @typedef {"topic" | "group"} Kind */
/** @typedef {Record<string, [label: string, input: import("./dialogs.js").Input, isRare?: boolean]>} Inputs */

const RARE = true;

/** @param {number} value */
const number = (value, min = "0") => el("input", { type: "number", min, required: true, value: String(value) });

/** @param {boolean} value */
const yesOrNo = (value) =>
  select(
    [
      ["true", t("yes")],
      ["false", t("no")],
    ],
    String(value),
  );

/** @param {Row} group */
const order = ({ consumeMessageOrderly, ignoresOrder }) =>
  select(
    [
      ["false", t("on FIFO and ordered topics")],
      ["true", t("always")],
      ["never", t("never")],
    ],
    ignoresOrder && !consumeMessageOrderly ? "never" : String(consumeMessageOrderly),
  );

/** @type {(policy: Row) => Inputs} */
function retryPauses({ type, customizedRetryPolicy, exponentialRetryPolicy }) {
  /** @param {number} ms */
  const typed = (ms) => (ms % 1000 ? `${ms}ms` : `${ms / 1000}s`);
  const grows = type === "EXPONENTIAL";
  const [list, growth] = grows ? [null, exponentialRetryPolicy] : [customizedRetryPolicy, null];
  const delays = el("input", {
    value: list?.next.map(typed).join(", ") ?? "",
    placeholder: grows ? t("growing exponentially") : t("the broker's default"),
  });
  const backoff = el("input", {
    value: growth ? `${typed(growth.initial)}, ${typed(growth.max)}, ${growth.multiplier}` : "",
  });
  return {
    retryDelays: [t("Pauses before the retries, such as 10s, 1m, 2h"), delays],
    retryBackoff: [t("Growing pauses instead: first, longest and factor, such as 5s, 2h, 2"), backoff, !grows],
  };
}

/** @type {(kind: Kind, settings: Row) => Inputs} */
function inputsOf(kind, settings) {
  if (kind === "group") {
    return {
      consumeEnable: [t("May consume"), yesOrNo(settings.consumeEnable)],
      consumeMessageOrderly: [t("Consumes in order"), order(settings)],
      consumeBroadcastEnable: [t("May broadcast"), yesOrNo(settings.consumeBroadcastEnable)],
      retryMaxTimes: [t("Retries before a dead letter; -1 for no limit"), number(settings.retryMaxTimes, "-1")],
      ...retryPauses(settings.groupRetryPolicy),
      retryQueueNums: [t("Queues of its retry topic"), number(settings.retryQueueNums), RARE],
      consumeFromMinEnable: [t("May start at the first offset"), yesOrNo(settings.consumeFromMinEnable), RARE],
      brokerId: [t("The replica that it reads from"), number(settings.brokerId), RARE],
      whichBrokerWhenConsumeSlowly: [
        t("The replica for a long backlog"),
        number(settings.whichBrokerWhenConsumeSlowly),
        RARE,
      ],
      notifyConsumerIdsChangedEnable: [
        t("Notifies its members when one joins or leaves"),
        yesOrNo(settings.notifyConsumerIdsChangedEnable),
        RARE,
      ],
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
    order: [t("Ordered topic of remoting clients"), yesOrNo(settings.order), RARE],
    unit: [t("Unit topic"), yesOrNo((settings.topicSysFlag & 1) > 0), RARE],
    hasUnitSub: [t("Has unit subscribers"), yesOrNo((settings.topicSysFlag & 2) > 0), RARE],
  };
}

/**
 * What a change would do to the messages.
 * @type {(kind: Kind, fields: Fields) => Promise<HTMLElement[]>}
 */
async function warningsAbout(kind, fields) {
  const { risks, dropped, warnings } = await preview(`save-${kind}-preview`, fields);
  return [
    ...risks.map((/** @type {string} */ risk) => finding(t("This {}.", fromBroker(risk)), null)),
    ...(dropped > 0
      ? [finding(t("This drops up to {} messages at once, and cannot be undone.", count(dropped)), null, true)]
      : []),
    ...warningsOf(warnings),
  ];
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
    cluster: [t("Cluster"), el("input", { placeholder: t("that of this console") })],
  };
  const title = kind === "topic" ? t("Create a topic") : t("Create a group");
  const name = await showForm({ title, verb: t("Create"), inputs }, async (values) => {
    const fields = {
      ...Object.fromEntries(Object.keys(own).map((key) => [key, values[key]])),
      attributes: attributes.changes(),
      cluster: values.cluster.trim(),
      name: values.name.trim(),
      create: "true",
    };
    const warnings = await warningsAbout(kind, fields);
    if (warnings.length && !(await confirmed(t("Create {}?", fields.name), t("Create"), ...warnings))) return undefined;
    await change(`save-${kind}`, fields);
    return fields.name;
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
  /** @param {import("./dialogs.js").Input} input */
  const shown = (input) => (input instanceof HTMLSelectElement ? input.selectedOptions[0].text : input.value.trim());
  const before = Object.fromEntries(Object.entries(inputs).map(([key, [, input]]) => [key, shown(input)]));
  return showForm({ title: t("Edit {}", name), verb: t("Save"), inputs }, async (values) => {
    const changed = Object.entries(inputs).filter(([key, [, input]]) => shown(input) !== before[key]);
    if (changed.length === 0) return t("Nothing was changed.");
    const ownChanges = changed.filter(([key]) => key in own).map(([key]) => [key, values[key].trim()]);
    const fields = { ...Object.fromEntries(ownChanges), attributes: attributes.changes(), name };
    const summary = pairs(
      changed.map(([key, [label, input]]) => [label, `${before[key] || "–"} → ${shown(input) || "–"}`]),
    );
    const warnings = await warningsAbout(kind, fields);
    if (!(await confirmed(t("Change {}?", name), t("Change"), summary, ...warnings))) return undefined;
    return t("Saved on {}.", (await change(`save-${kind}`, fields)).join(", "));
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
    const { status, id } = await change("send", { ...values, topic }).catch((error) => {
      if (!/MESSAGE_ILLEGAL.*(timer|delay)/is.test(error.cause)) throw error;
      throw new Mistake(
        values.delay ? "delay" : "properties",
        t("The broker does not accept this delay. {}", error.message),
      );
    });
    return `${status} ${id}`;
  });
}
