// Export and import of messages as JSON lines, in steps.
import { api, change, preview, warningsOf } from "./api.js";
import { confirmed, showForm } from "./dialogs.js";
import { count } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import { Mistake, tellOnPage } from "./mistakes.js";
import { download, el, messageOf, note } from "./parts.js";
import { forBroker } from "./results.js";
import { cutOff, runWork } from "./work.js";

const CHUNK_CHARS = 1 << 20;
const CHUNK_LINES = 1000;

/** @typedef {[first: number, last: number][]} Lines */

/**
 * @param {Fields} fields A topic, or the group of dead letters, and the filter.
 * @param {HTMLElement} status Shows the progress.
 * @param {boolean} [withWaiting] Adds the timers and delayed messages. They are read first, so that none is missed, and
 * left out if they have reached the queues by the time that those are read.
 */
export const exportMessages = (fields, status, withWaiting) =>
  runWork(status, async (progress) => {
    const parts = [];
    let [exported, read] = [0, 0];
    /** @type {Row[]} */
    let waiting = [];
    const unsaved = () =>
      t("The export ended after {} messages, and no file was saved. Export again.", count(exported + waiting.length));
    /** @param {string} part */
    async function* pagesOf(part) {
      let cursor = "";
      do {
        const page = await api("export", { ...forBroker(fields), part, cursor }).catch((error) =>
          Promise.reject(read ? cutOff(unsaved(), t("Cause: {}", messageOf(error))) : error),
        );
        yield page;
        [cursor, read] = [page.cursor, read + page.scanned];
        if (!progress(read, read + page.left, [unsaved()]) && cursor) throw cutOff(unsaved());
      } while (cursor);
    }
    for await (const page of withWaiting ? pagesOf("waiting") : []) waiting = waiting.concat(page.waiting);
    for await (const page of pagesOf(withWaiting ? "queues" : "")) {
      // A browser can keep a blob on disk, but not a string.
      parts.push(new Blob([page.lines]));
      exported += page.count;
      const stored = new Map(page.stored);
      waiting = waiting.filter(({ id, arrivalTime }) => !(stored.get(id) >= (arrivalTime ?? Infinity)));
    }
    download(`${fields.topic ?? `${fields.group}-dead-letters`}.jsonl`, [...parts, ...waiting.map((row) => row.line)]);
    return t("{} messages were exported.", count(exported + waiting.length));
  }).catch((error) => tellOnPage(error) && Promise.reject(error));

/**
 * Reads a list such as `1-3000, 3005`.
 * @type {(text: string) => Lines}
 */
const linesIn = (text) =>
  (text.replace(/\s*[-–]\s*/g, "-").match(/[^\s,;，；、]+/g) ?? []).map((item) => {
    const [, first, last = first] = /^([1-9]\d*)(?:-(\d+))?$/.exec(item) ?? [];
    if (!first || Number(last) < Number(first)) throw new Mistake("leftOut", t("Give lines as in 1-3000, 3005."));
    return [Number(first), Number(last)];
  });

/**
 * Yields the file in pieces of whole lines. Lines that are left out become empty, so the others keep their numbers.
 * @param {File} file
 * @param {Lines} leftOut
 */
async function* chunksOf(file, leftOut) {
  const mark = new Uint8Array(await file.slice(0, 2).arrayBuffer()).join();
  const encoding = mark === "255,254" ? "utf-16le" : mark === "254,255" ? "utf-16be" : "utf-8";
  const reader = file
    .stream()
    .pipeThrough(new TextDecoderStream(encoding, { fatal: true }))
    .getReader();
  let [rest, firstLine, lines, size] = ["", 1, "", 0];
  for (let isDone = false; !isDone;) {
    const { value = "\n", done } = await reader
      .read()
      .catch(() => Promise.reject(new Mistake("file", t("The file is not UTF-8 text, or it has changed."))));
    const whole = (rest + value).split("\n");
    [rest, isDone] = [whole.pop() ?? "", done];
    for (const line of whole) {
      const isLeftOut = leftOut.some(([first, last]) => first <= firstLine + size && firstLine + size <= last);
      [lines, size] = [`${lines}${isLeftOut ? "" : line}\n`, size + 1];
      if (size === CHUNK_LINES || lines.length >= CHUNK_CHARS || isDone) {
        if (lines.trim()) yield { lines, firstLine: String(firstLine), nextLine: String(firstLine + size) };
        [firstLine, lines, size] = [firstLine + size, "", 0];
      }
    }
  }
}

/**
 * Checks all lines, and asks.
 * @param {string} topic
 */
function planImport(topic) {
  const input = el("input", { type: "file", required: true });
  /** @type {import("./editors.js").Inputs} */
  const inputs = {
    file: [t("An export, as JSON lines"), input],
    leftOut: [t("Lines to leave out, to go on with an import"), el("input", { placeholder: "1-3000" })],
  };
  return showForm({ title: t("Import into {}", topic), verb: t("Check"), inputs }, async (values) => {
    const [file, leftOut] = [/** @type {FileList} */ (input.files)[0], linesIn(values.leftOut)];
    let total = 0;
    const warnings = [];
    for await (const chunk of chunksOf(file, leftOut)) {
      const checked = await preview("import", { ...chunk, topic, check: "true" }, "POST").catch((error) =>
        Promise.reject(/^line \d/.test(error.cause) ? new Mistake("file", error.message) : error),
      );
      total += checked.count;
      warnings.push(...checked.warnings);
    }
    if (total === 0) throw new Mistake("file", t("The file has no message to import."));
    const title = t("Send {} messages to {}?", count(total), topic);
    const content = [note(t("All groups of the topic will get them.")), ...warningsOf(warnings)];
    return (await confirmed(title, t("Import"), ...content)) ? { file, leftOut, total } : undefined;
  });
}

/**
 * @param {string} topic
 * @param {HTMLElement} status Shows the progress.
 */
export async function importMessages(topic, status) {
  const plan = await planImport(topic);
  if (!plan) return undefined;
  return runWork(status, async (progress) => {
    // All lines before `resumeAt` are done, and so are those of `later`. Others up to `unsureTo` may be stored.
    let [sent, resumeAt, later, unsureTo] = [0, 1, "", 0];
    const howFar = () => {
      /** @type {Lines} */
      const done = [[1, resumeAt - 1], ...linesIn(later), ...plan.leftOut.filter(([, last]) => last >= resumeAt)];
      const typed = done.filter(([first, last]) => first <= last).map(([first, last]) => `${first}-${last}`);
      return [
        t("{} of {} messages were imported.", count(sent), count(plan.total)),
        typed.length > 0 && t("To go on, import the file again and leave out the lines {}.", typed.join(", ")),
        unsureTo >= resumeAt && t("Some of the lines {} to {} may be stored too.", resumeAt, unsureTo),
      ];
    };
    let isStopped = false;
    try {
      for await (const chunk of chunksOf(plan.file, plan.leftOut)) {
        [resumeAt, unsureTo] = [Number(chunk.firstLine), Number(chunk.nextLine) - 1];
        isStopped = !progress(sent, plan.total, howFar());
        if (isStopped) break;
        const step = await change("import", { ...chunk, topic });
        [sent, resumeAt, later] = [sent + step.count, step.resumeAt ?? unsureTo + 1, step.later ?? ""];
        if (step.error) throw new Error(fromBroker(step.error));
      }
    } catch (error) {
      throw cutOff(...howFar(), t("Cause: {}", messageOf(error)));
    }
    unsureTo = 0;
    if (isStopped) throw cutOff(t("Stopped."), ...howFar());
    return t("{} messages were imported.", count(sent));
  });
}
