// Export and import of messages as JSON lines, in steps.
import { api, change } from "./api.js";
import { confirmed, showForm } from "./dialogs.js";
import { count } from "./format.js";
import { t } from "./i18n.js";
import { download, el, note } from "./parts.js";
import { forBroker } from "./results.js";

const CHUNK_CHARS = 1 << 20;
const CHUNK_LINES = 1000;

/** @type {(status: HTMLElement, value: number, max: number) => void} */
export const showProgress = (status, value, max) =>
  status.replaceChildren(el("progress", { value, max }), ` ${count(value)} / ${count(max)}`);

/**
 * @param {Fields} fields A topic, or the group of dead letters, and the filter.
 * @param {HTMLElement} status Shows the progress.
 */
export async function exportMessages(fields, status) {
  const parts = [];
  let [cursor, exported, read] = ["", 0, 0];
  do {
    const page = await api("export", { ...forBroker(fields), cursor });
    // A browser can keep a blob on disk, but not a string.
    parts.push(new Blob([page.lines]));
    [cursor, exported, read] = [page.cursor, exported + page.count, read + page.scanned];
    showProgress(status, read, read + page.left);
  } while (cursor && status.isConnected);
  if (cursor) return undefined;
  download(`${fields.topic ?? `${fields.group}-dead-letters`}.jsonl`, parts);
  return t("{} messages were exported.", count(exported));
}

/**
 * Yields the file in pieces of whole lines.
 * @param {File} file
 */
async function* chunksOf(file) {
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
      .catch(() => Promise.reject(new Error(t("The file is not UTF-8 text."))));
    const whole = (rest + value).split("\n");
    [rest, isDone] = [whole.pop() ?? "", done];
    for (const line of whole) {
      [lines, size] = [`${lines}${line}\n`, size + 1];
      if (size === CHUNK_LINES || lines.length >= CHUNK_CHARS || isDone) {
        yield { lines, firstLine: String(firstLine) };
        [firstLine, lines, size] = [firstLine + size, "", 0];
      }
    }
  }
}

/**
 * Checks all lines, asks, and then sends them.
 * @param {string} topic
 * @param {HTMLElement} status Shows the progress.
 */
export async function importMessages(topic, status) {
  const input = el("input", { type: "file", required: true });
  const checked = await showForm(
    { title: t("Import into {}", topic), verb: t("Check"), inputs: { file: [t("An export, as JSON lines"), input] } },
    async () => {
      const file = /** @type {FileList} */ (input.files)[0];
      let total = 0;
      for await (const chunk of chunksOf(file)) total += await change("import", { ...chunk, topic, check: "true" });
      const effect = note(t("All groups of the topic will get them."));
      return (await confirmed(t("Send {} messages to {}?", count(total), topic), t("Import"), effect))
        ? { file, total }
        : undefined;
    },
  );
  if (!checked) return undefined;
  let sent = 0;
  for await (const chunk of chunksOf(checked.file)) {
    showProgress(status, sent, checked.total);
    sent += await change("import", { ...chunk, topic });
  }
  return t("{} messages were imported.", count(sent));
}
