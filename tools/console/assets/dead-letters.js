// The groups that have dead letters, and those of one group: their list, export and redrive.
import { api, change } from "./api.js";
import { COLUMN } from "./cluster.js";
import { showForm } from "./dialogs.js";
import { count, flagged } from "./format.js";
import { t } from "./i18n.js";
import { actions, button, card, el, field, go, href, note, select, sleep, statusLine, tiles } from "./parts.js";
import { filterFields, forBroker, results, valuesOf } from "./results.js";
import { needing } from "./rights.js";
import { table } from "./table.js";
import { exportMessages, showProgress } from "./transfer.js";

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
 * Counts the letters that a redrive would send, and asks. Returns undefined if the user declines.
 * @param {Fields} query
 */
async function askToRedrive(query) {
  let [cursor, total, before] = ["", 0, 0];
  do {
    const step = await api("redrive-preview", { ...query, cursor });
    [cursor, total, before] = [step.cursor, total + step.redriven, before + step.redrivenBefore];
  } while (cursor);
  const content = [
    note(
      query.target === "topic"
        ? t("They go to their original topics, so all groups get them again.")
        : t("Only this group gets them again."),
    ),
    note(t("Left out because they were redriven before: {}.", count(before))),
  ];
  const rate = el("input", { type: "number", min: "1", max: "1000000", value: "200", required: true });
  const title = t("Redrive {} dead letters?", count(total));
  return showForm(
    { title, verb: t("Redrive"), content, inputs: { rate: [t("Messages per second"), rate] }, isDangerous: true },
    async () => ({ total, rate: rate.valueAsNumber }),
  );
}

/**
 * The broker keeps the progress, so leaving the page only pauses the redrive.
 * @param {Fields} query
 * @param {HTMLElement} status
 */
async function redrive(query, status) {
  const plan = await askToRedrive(query);
  if (!plan) return undefined;
  let [cursor, sent, failed, isStopped] = ["", 0, 0, false];
  const stop = button(t("Stop"), () => (isStopped = true));
  do {
    showProgress(status, sent, plan.total);
    status.append(" ", stop);
    const begun = performance.now();
    const step = await change("redrive", { ...query, cursor, most: String(Math.ceil(plan.rate / 2)) });
    [cursor, sent, failed] = [step.cursor, sent + step.redriven, failed + step.failed];
    if (cursor) await sleep(begun + (1000 * step.redriven) / plan.rate - performance.now());
  } while (cursor && !isStopped && status.isConnected);
  if (failed > 0)
    throw new Error(t("{} dead letters were redriven, and {} could not be sent.", count(sent), count(failed)));
  return t("{} dead letters were redriven.", count(sent));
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
  /** @type {Show} */
  const resend = (id, letter) => {
    const node = button(letter.redriven ? t("Resend again") : t("Resend"), async () => {
      node.disabled = true;
      await status.report(async () => {
        await change("resend", { group, id, to: target.value });
        showList();
        return t("{} was sent again.", letter.id);
      });
      node.disabled = false;
    });
    return needing("redrive", node);
  };
  /** @type {Column[]} */
  const columns = [
    [t("Topic"), "firstTopic"],
    [t("Keys"), "keys"],
    [t("Body"), "preview"],
    [t("Redriven"), "redriven", (is) => (is ? t("yes") : t("no"))],
    ["", "offsetId", resend],
  ];
  const showList = () => list.replaceChildren(results({ ...fields, order: "newest" }, columns));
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
    await status.report(() => redrive({ ...forBroker(valuesOf(form)), group, target: target.value }, status));
    redriveAll.disabled = false;
    showList();
  });
  const save = button(t("Export"), () => status.report(() => exportMessages({ ...valuesOf(form), group }, status)));
  const controls = actions(
    field(t("Send to"), target),
    needing("redrive", redriveAll),
    save,
    note(t("By default, a dead letter expires only after it is redriven. The broker remembers which were.")),
  );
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
