// Each broker's tiered storage.
import { change } from "./api.js";
import { confirmed } from "./dialogs.js";
import { bytes, count, numeric, span, time } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import { panel, rowButton, unread } from "./panel.js";
import { card, el, finding, note, pairs, statusLine, tiles } from "./parts.js";
import { needing } from "./rights.js";
import { table } from "./table.js";

/** @type {Column[]} */
const REMOVALS = [
  [t("Topic"), "topic"],
  [t("Cause"), "cause", (text) => fromBroker(text)],
  [t("Since"), "sinceTime", time],
  [t("Messages"), "messages", count],
  [t("Erased in"), "secondsLeft", numeric((seconds) => span(Math.max(0, seconds) * 1000))],
];

/** @param {Row | null} run */
function verification(run) {
  if (!run) return t("none since the start; run uringmq admin tier verify");
  if (run.isRunning) return t("running: {} of {}", bytes(run.checkedBytes), bytes(run.totalBytes));
  return t("{} objects checked, {} missing or damaged", count(run.checkedObjects), count(run.badObjects));
}

/** @param {Row} tier */
const faults = (tier) => [
  tier.problem &&
    finding(
      tier.needsOperator ? t("Uploads have stopped until an operator acts.") : t("The last access to the tier failed."),
      tier.problem,
      true,
    ),
  tier.deletionProblem && finding(t("Expired objects cannot be deleted."), tier.deletionProblem),
  tier.gapBytes > 0 && finding(t("{} of the log were deleted before their upload.", bytes(tier.gapBytes)), null, true),
  tier.skippedRecords > 0 &&
    finding(t("Damaged or repeated records that were not uploaded: {}", count(tier.skippedRecords)), null),
  tier.verification?.problems.length > 0 &&
    finding(t("The verification found problems."), tier.verification.problems.join("; "), true),
];

/** @type {(broker: string, removal: Row) => Promise<string | undefined>} */
async function undelete(broker, { topic, deletion, sinceTime, messages: stored }) {
  const effect = note(t("The topic comes back on {} with its messages, settings and offsets.", broker));
  const which = pairs([
    [t("Since"), time(sinceTime)],
    [t("Messages"), count(stored)],
  ]);
  if (!(await confirmed(t("Undelete {}?", topic), t("Undelete"), effect, which))) return undefined;
  const messages = await change("undelete", { broker, topic, deletion: String(deletion) });
  return t("{} is back on {}, with {} messages.", topic, broker, count(messages));
}

/**
 * @param {Row} row
 * @param {(action: () => Promise<string | undefined>) => unknown} run
 */
function cardOf({ broker, address, tier }, run) {
  const title = t("{} at {}", broker, address);
  if (tier.error) return card(title, unread(tier.error));
  if (!tier.location) return card(title, note(t("This broker has no tier. tieredStoreUrl turns it on.")));
  const figures = tiles([
    [t("In the tier"), bytes(tier.storedBytes)],
    [t("Topics"), count(tier.topics)],
    [t("Not uploaded yet"), bytes(tier.lagBytes)],
    [t("Oldest waiting"), tier.lagMs > 0 ? span(tier.lagMs) : "–"],
  ]);
  const facts = pairs([
    [t("Location"), tier.location],
    [t("This replica uploads"), tier.isWriter ? t("yes") : t("no")],
    [t("Snapshot for a restore"), time(tier.snapshotMs)],
    [t("Uploaded since the start"), bytes(tier.traffic.uploadedBytes)],
    [t("Fetched since the start"), bytes(tier.traffic.fetchedBytes)],
    [t("Failed requests"), count(tier.traffic.failures)],
    [t("Verification"), verification(tier.verification)],
  ]);
  /** @type {Show} */
  const undeleteButton = (_, removal) =>
    tier.isWriter &&
    needing(
      "operate",
      rowButton(t("Undelete"), () => run(() => undelete(broker, removal))),
    );
  const removals = [
    el("h3", {}, t("In the grace period")),
    table([...REMOVALS, ["", "deletion", undeleteButton]], "", tier.removals),
  ];
  const summary = el("div", { className: "stack" }, faults(tier), el("div", { className: "tiles" }, figures), facts);
  return card(title, summary, tier.removals.length > 0 && removals);
}

/** @returns {Page} */
export function tier() {
  const status = statusLine();
  /** @param {() => Promise<string | undefined>} action */
  const run = (action) => status.report(action).then(content.load);
  /** @type {(rows: Row[]) => Node[]} */
  const draw = (rows) => (rows.length ? rows.map((row) => cardOf(row, run)) : [note(t("No broker is registered."))]);
  const content = panel("tier", {}, draw);
  content.load();
  return { title: t("Tiered storage"), nodes: [status, content] };
}
