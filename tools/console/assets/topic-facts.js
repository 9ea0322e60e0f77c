// A topic's type, size, retention and producers.
import { COLUMN } from "./cluster.js";
import { bytes, count, span, time } from "./format.js";
import { t } from "./i18n.js";
import { panel, unread } from "./panel.js";
import { actions, button, card, el, note } from "./parts.js";
import { table } from "./table.js";

/** How long a broker remembers a `DEDUP_KEY` if the topic has no `dedup.window`. */
const KEY_WINDOW_SECONDS = 300;

/** @param {number} value */
const hours = (value) =>
  value >= 48 && value % 24 === 0 ? t("{} days", count(value / 24)) : t("{} hours", count(value));

/** @param {string} topic */
const holdsOnlyCopies = (topic) => /^%(RETRY|DLQ)%/.test(topic);

/** @param {Row} row */
const isCompacted = (row) => row.attributes?.["cleanup.policy"] === "COMPACTION";

/**
 * How long the tier keeps the topic; 0 if it is not uploaded.
 * @param {number | null} tierHours The broker's default, or null without a tier.
 * @param {Row} row
 */
function hoursInTier(tierHours, row) {
  if (tierHours === null) return 0;
  const own = Number(row.attributes?.["reserve.time"] ?? -1);
  return own < 0 ? tierHours : own;
}

/** @type {(main: string, details: (string | false | undefined)[]) => HTMLElement} */
const withDetails = (main, details) =>
  el(
    "div",
    {},
    main,
    details.map((text) => text && el("div", { className: "muted" }, text)),
  );

/** @type {Show} */
function size({ error, bytes: total, isEstimate, tierMessages, tierOldestTime }) {
  if (error) return unread(error);
  if (total === null) return t("unknown: no message is on the disk");
  return withDetails(isEstimate ? t("about {}", bytes(total)) : bytes(total), [
    tierMessages > 0 && t("Messages only in the tier: {}", count(tierMessages)),
    tierOldestTime > 0 && t("Oldest in the tier: {}", time(tierOldestTime)),
  ]);
}

/** @type {Show} */
function onDisk(retention, row) {
  const { error, diskHours, keepsOwed, logBytesMax, deletesWhenFull, deletesConsumedWhenFull, tierHours } = retention;
  if (isCompacted(row)) return t("the newest message of each key");
  if (error) return unread(error);
  // With a tier, that keeps what must outlast the log, except retries and dead letters.
  const staysOnDisk = retention.keepsBeyondLog && (hoursInTier(tierHours, row) === 0 || holdsOnlyCopies(row.topic));
  const reservedHours = staysOnDisk ? Number(row.attributes?.["reserve.time"] ?? 0) : 0;
  if (reservedHours >= diskHours && reservedHours > 0)
    return withDetails(hours(reservedHours), [keepsOwed && t("longer until it is consumed")]);
  return withDetails(hours(diskHours), [
    keepsOwed && staysOnDisk && t("longer until it is consumed"),
    logBytesMax > 0 && t("less if the log exceeds {}", bytes(logBytesMax)),
    deletesWhenFull && t("less if the disk fills"),
    deletesConsumedWhenFull && t("less if it is consumed and the disk fills"),
    reservedHours > 0 && t("at least {}", hours(reservedHours)),
  ]);
}

/** @type {Show} */
function limits(attributes, { retention }) {
  if (retention.keepsBeyondLog === false) return t("none");
  return [attributes["max.age"], attributes["max.bytes"]].filter(Boolean).join(", ") || t("none");
}

/** @type {Show} */
function inTier({ error, tierHours, keepsOwed }, row) {
  if (error) return t("unknown");
  if (tierHours === null) return t("no tier");
  if (isCompacted(row) && row.attributes["reserve.time"] !== "0") return t("only for a restore");
  const kept = hoursInTier(tierHours, row);
  return kept === 0 ? t("not uploaded") : withDetails(hours(kept), [keepsOwed && t("longer until it is consumed")]);
}

/** @type {Show} */
function deduplication(seconds, { attributes, droppedResends }) {
  if (seconds === 0) return t("off");
  const needsKey = attributes?.["dedup.window"] === undefined || attributes["dedup.by"] === "KEY";
  const window = needsKey ? t("{}, with a DEDUP_KEY", span(seconds * 1000)) : span(seconds * 1000);
  const dropped = droppedResends !== null && t("Resends dropped since the broker's start: {}", count(droppedResends));
  return el("div", {}, window, dropped && el("div", { className: "muted" }, dropped));
}

/** @type {Column[]} */
const STORAGE = [
  COLUMN.broker,
  [t("Message type"), "type"],
  [t("Deduplication window"), "windowSeconds", deduplication],
  [t("Size on disk"), "size", size],
  [t("Kept on disk"), "retention", onDisk],
  [t("Kept in the tier"), "retention", inTier],
  [t("Limits"), "attributes", limits],
];

/** @param {string} name */
export function storageCard(name) {
  /** @param {Row} row */
  const withDefaults = (row) => ({
    ...row,
    topic: name,
    type: row.attributes?.["message.type"] ?? "NORMAL",
    windowSeconds: Number(row.attributes?.["dedup.window"] ?? (holdsOnlyCopies(name) ? 0 : KEY_WINDOW_SECONDS)),
  });
  const content = panel("topic-storage", { name }, (rows) => [table(STORAGE, "", rows.map(withDefaults))]);
  content.load();
  return Object.assign(card(t("Type, size and retention"), content), { id: "storage", load: content.load });
}

/** @type {Column[]} */
const PRODUCERS = [
  [t("Address"), "host"],
  [t("Connected client"), "client"],
  [t("Its producer groups"), "groups", (names) => names.join(", ") || "–"],
  [t("Language"), "language"],
  [t("Messages in the sample"), "messages", count],
  [t("Last message"), "lastTime", time],
];

/**
 * The search waits for a click, because it reads whole messages, perhaps from the tier.
 * @param {string} name
 */
export function producersCard(name) {
  const content = panel("producers", { name }, (rows) => [table(PRODUCERS, t("The topic has no messages."), rows)]);
  content.append(actions(button(t("Find producers"), content.load)));
  const method = note(
    t("The senders of a sample of the newest messages. A producer that seldom sends may be missing."),
  );
  return Object.assign(card(t("Producers"), method, content), { id: "producers" });
}
