// The groups that have dead letters, and those of one group: their list, export and redrive.
import { change, preview, warningsOf } from "./api.js";
import { COLUMN } from "./cluster.js";
import { showForm } from "./dialogs.js";
import { count, flagged } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import {
  actions,
  button,
  card,
  el,
  field,
  go,
  href,
  messageOf,
  note,
  select,
  sleep,
  statusLine,
  tiles,
} from "./parts.js";
import { filterFields, forBroker, results, valuesOf } from "./results.js";
import { needing } from "./rights.js";
import { table } from "./table.js";
import { exportMessages } from "./transfer.js";
import { cutOff, runWork } from "./work.js";

/** The second click of a double click must not send another letter. */
const RESEND_PAUSE_MS = 1000;

/** @returns {Page} */
function groupsWithDeadLetters() {
  /** @type {Show} */
  const open = (group) => el("a", { href: href("dead-letters", { group }) }, group);
  const rows = table(
    [
      [t("Group"), "group", open],
      [t("Not redriven"), "notRedriven", flagged],
      [t("Stored"), "deadLetters", count],
      COLUMN.members,
    ],
    t("No group has dead letters."),
  );
  const update = (/** @type {Row[]} */ all) =>
    rows.fill(all.filter((row) => row.deadLetters > 0).sort((a, b) => b.notRedriven - a.notRedriven));
  return { title: t("Dead letters"), nodes: [card(null, rows)], call: "groups", update };
}

/**
 * Counts the letters that a redrive would send. From the cursor `start`, it sends just those.
 * @param {Fields} query
 */
async function planRedrive(query) {
  const plan = { start: "", total: 0, redrivenBefore: 0, warnings: /** @type {string[]} */ ([]) };
  let cursor = "";
  do {
    const step = await preview("redrive-preview", { ...query, cursor });
    plan.start ||= step.start;
    plan.total += step.redriven;
    plan.redrivenBefore += step.redrivenBefore;
    plan.warnings.push(...step.warnings);
    if (step.error) throw new Error(fromBroker(step.error));
    cursor = step.cursor;
  } while (cursor);
  return plan;
}

/**
 * Returns the messages per second, or undefined if the user declines.
 * @type {(query: Fields, plan: Row) => Promise<number | undefined>}
 */
function askToRedrive(query, plan) {
  const content = [
    note(
      query.target === "topic"
        ? t("They go to their original topics, so all groups get them again.")
        : t("Only this group gets them again."),
    ),
    note(t("Left out because they were redriven before: {}.", count(plan.redrivenBefore))),
    ...warningsOf(plan.warnings),
  ];
  const rate = el("input", { type: "number", min: "1", max: "1000000", value: "200", required: true });
  const title = t("Redrive {} dead letters?", count(plan.total));
  return showForm(
    { title, verb: t("Redrive"), content, inputs: { rate: [t("Messages per second"), rate] }, isDangerous: true },
    async () => rate.valueAsNumber,
  );
}

/**
 * @param {Fields} query
 * @param {HTMLElement} status
 */
async function redrive(query, status) {
  const plan = await planRedrive(query);
  if (plan.total === 0)
    return [t("No dead letter is left to redrive."), ...plan.warnings.slice(0, 1).map(fromBroker)].join(" ");
  const rate = await askToRedrive(query, plan);
  if (!rate) return undefined;
  return runWork(status, async (progress) => {
    let [cursor, sent, failed] = [plan.start, 0, 0];
    const soFar = () => t("{} of {} dead letters were redriven.", count(sent), count(plan.total));
    const unsure = t("The next ones may have been sent too.");
    const rest = query.again ? t("Another such redrive starts over.") : t("Redrive again to send the rest.");
    try {
      while (cursor && progress(sent, plan.total, [soFar(), unsure, rest])) {
        const begun = performance.now();
        const step = await change("redrive", { ...query, cursor, most: String(Math.ceil(rate / 2)) });
        [cursor, sent, failed] = [step.cursor, sent + step.redriven, failed + step.failed];
        if (step.error) throw new Error(fromBroker(step.error));
        if (cursor) await sleep(begun + (1000 * step.redriven) / rate - performance.now());
      }
    } catch (error) {
      throw cutOff(soFar(), unsure, rest, t("Cause: {}", messageOf(error)));
    }
    if (sent === plan.total) return t("{} dead letters were redriven.", count(sent));
    if (cursor) throw cutOff(t("Stopped."), soFar(), rest);
    throw cutOff(
      soFar(),
      failed ? t("{} could not be sent.", count(failed)) : t("The others were redriven meanwhile, or are gone."),
    );
  });
}

/** @type {(fields: Fields) => Page} */
export function deadLetters(fields) {
  const { group } = fields;
  if (!group) return groupsWithDeadLetters();
  const [status, list] = [statusLine(), el("div")];
  const target = select([
    ["group", t("This group only")],
    ["topic", t("Original topic, for all groups")],
  ]);
  const again = el("input", { type: "checkbox" });
  let mayResend = true;
  /** @type {ReturnType<typeof results>} */
  let letters;

  /**
   * The list is not read again, so that its rows stay where they are.
   * @param {Row} letter
   */
  async function resend(letter) {
    if (!mayResend) return;
    mayResend = false;
    await status.report(async () => {
      await change("resend", { group, id: letter.offsetId, to: target.value });
      letter.redriven = true;
      letters.draw();
      return t("{} was sent again.", letter.id);
    });
    await sleep(RESEND_PAUSE_MS);
    mayResend = true;
  }

  /** @type {Show} */
  const resendButton = (_, letter) =>
    needing(
      "redrive",
      button(letter.redriven ? t("Resend again") : t("Resend"), () => resend(letter)),
    );
  /** @type {Column[]} */
  const columns = [
    [t("Topic"), "firstTopic"],
    [t("Keys"), "keys"],
    [t("Body"), "preview"],
    [t("Redriven"), "redriven", (is) => (is ? t("yes") : t("no"))],
    ["", "offsetId", resendButton],
  ];
  const showList = () => list.replaceChildren((letters = results({ ...fields, order: "newest" }, columns)));
  const topic = el("input", { name: "firstTopic", value: fields.firstTopic ?? "", className: "short" });
  const pending = Object.assign(
    select(
      [
        ["", t("All")],
        ["true", t("Not redriven")],
      ],
      fields.pending,
    ),
    { name: "pending" },
  );
  const form = el(
    "form",
    { className: "actions" },
    field(t("Show"), pending),
    field(t("Topic"), topic),
    [...filterFields(fields).values()],
    el("button", { className: "primary" }, t("Search")),
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    go(href("dead-letters", { ...valuesOf(form), group }));
  };
  const redriveAll = button(t("Redrive all that match"), async () => {
    redriveAll.disabled = true;
    const query = { ...forBroker(valuesOf(form)), group, target: target.value, again: again.checked ? "true" : "" };
    await status.report(() => redrive(query, status));
    redriveAll.disabled = false;
    showList();
  });
  const save = button(t("Export"), () => status.report(() => exportMessages({ ...valuesOf(form), group }, status)));
  const controls = actions(
    field(t("Send to"), target),
    needing("redrive", redriveAll),
    el("label", { className: "check" }, again, t("Also those that were redriven")),
    save,
    note(t("By default, a dead letter expires only after it is redriven. The broker remembers which were.")),
  );
  // A line that appears would move the buttons below it.
  status.id = "letters-status";
  showList();
  const figures = el("div", { className: "tiles" });
  /** @param {Row} row */
  const figuresOf = ({ notRedriven, deadLetters }) =>
    tiles([
      [t("Not redriven"), notRedriven === null ? "–" : count(notRedriven), notRedriven > 0],
      [t("Stored"), count(deadLetters)],
    ]);
  return {
    title: t("Dead letters of {}", group),
    nodes: [figures, card(null, form), card(null, controls, status), list],
    subject: { group },
    call: "groups",
    update: (found) => figures.replaceChildren(...found.flatMap(figuresOf)),
  };
}
