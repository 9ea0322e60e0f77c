// Each broker's tiered storage.
import { bytes, count, numeric, span, time } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import { panel, unread } from "./panel.js";
import { card, el, finding, note, pairs, tiles } from "./parts.js";
import { table } from "./table.js";

/** @type {Column[]} */
const REMOVALS = [
  [t("Topic"), "topic"],
  [t("Cause"), "cause", (text) => fromBroker(text)],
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

/** @param {Row} row */
function cardOf({ broker, address, tier }) {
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
  const removals = [
    el("h3", {}, t("In the grace period")),
    table(REMOVALS, "", tier.removals),
    note(t("uringmq admin tier undelete brings back a deleted topic.")),
  ];
  const summary = el("div", { className: "stack" }, faults(tier), el("div", { className: "tiles" }, figures), facts);
  return card(title, summary, tier.removals.length > 0 && removals);
}

/** @returns {Page} */
export function tier() {
  const content = panel("tier", {}, (rows) => (rows.length ? rows.map(cardOf) : [note(t("No broker is registered."))]));
  content.load();
  return { title: t("Tiered storage"), nodes: [content] };
}
