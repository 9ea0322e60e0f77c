// One message: its record, its body in several views, its state in each group, and its trace.
import { api, change } from "./api.js";
import { confirmed } from "./dialogs.js";
import { count, time } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import { deliver } from "./members.js";
import { actions, button, download, el, failure, href, link, note, pairs, select, statusLine } from "./parts.js";
import { needing } from "./rights.js";
import { table } from "./table.js";

/** A list has only the start of a long body. Up to this size, the rest is fetched when the message is opened. */
const FETCHED_BYTES_MAX = 1 << 20;

/** @type {Fields} */
const STATES = {
  waiting: t("waiting"),
  pulled: t("in flight"),
  committed: t("consumed"),
  filtered: t("filtered out"),
  retrying: t("retrying"),
  dead: t("dead letter"),
  redriven: t("redriven"),
};

/** @param {string} text */
const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));

/** @param {Row} message */
const bytesOf = (message) =>
  message.body === undefined ? fromBase64(message.bodyBase64) : new TextEncoder().encode(message.body);

/** @type {(message: Row, charset?: string) => string} */
export const textOf = (message, charset) =>
  charset ? new TextDecoder(charset).decode(bytesOf(message)) : (message.body ?? t("(binary)"));

/** @param {Uint8Array} bytes */
function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex.padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

/** @param {string} text */
function isJson(text) {
  try {
    return typeof JSON.parse(text) === "object";
  } catch {
    return false;
  }
}

/**
 * Changes only the white space between tokens. Parsing and printing would round large numbers, drop duplicate keys,
 * reorder numeric keys and rewrite escapes.
 * @param {string} text
 */
function indented(text) {
  if (!isJson(text)) return text;
  let depth = 0;
  const line = (/** @type {number} */ change) => `\n${"  ".repeat(Math.min((depth += change), 40))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    return token === "," ? `,${line(0)}` : token === ":" ? ": " : token.trim();
  });
}

/** @param {Row} message */
const keyOf = (message) => ({
  topic: message.realTopic ?? message.topic,
  id: message.offsetId,
  offset: String(message.offset),
});

/** @type {(message: Row, charset?: string) => HTMLElement} */
function bodyOf(message, charset) {
  let bytes = bytesOf(message);
  const title = el("h3");
  const text = el("pre", { tabIndex: 0 });
  const status = statusLine();
  /** @type {Record<string, () => string>} */
  const views = {
    text: () => new TextDecoder(charset || "utf-8", { ignoreBOM: true }).decode(bytes),
    json: () => indented(views.text()),
    hex: () => hexDump(bytes),
    gbk: () => new TextDecoder("gbk").decode(bytes),
  };
  const view = select([
    ["text", t("Text")],
    ["json", "JSON"],
    ["hex", t("Hex")],
    ["gbk", "GBK"],
  ]);
  const show = () => (text.textContent = views[view.value]());
  Object.assign(view, { ariaLabel: t("View"), onchange: show });

  function showBestView() {
    const size = count(message.bodyBytes);
    title.textContent =
      bytes.length < message.bodyBytes
        ? t("Body, {} bytes; the first {}", size, count(bytes.length))
        : t("Body, {} bytes", size);
    view.value = message.body === undefined && !charset ? "hex" : isJson(views.text()) ? "json" : "text";
    show();
  }

  const fetchWhole = async () => fromBase64(await api("body", keyOf(message)));
  const save = async () => void download(`${message.id}.bin`, [await fetchWhole()]);
  showBestView();
  if (view.value !== "hex" && bytes.length < message.bodyBytes && message.bodyBytes <= FETCHED_BYTES_MAX) {
    status.report(async () => {
      bytes = await fetchWhole();
      return void showBestView();
    });
  }
  return el(
    "div",
    { className: "body" },
    actions(
      title,
      view,
      button(t("Download"), () => status.report(save)),
    ),
    status,
    text,
  );
}

/** @type {(message: Row, trace: Row) => Node[]} */
function progressOf(message, { groups, events }) {
  /** @type {Show} */
  const state = (name) =>
    el("span", { className: name === "dead" ? "bad" : name === "retrying" ? "warn" : "" }, STATES[name] ?? name);
  const waits = el(
    "a",
    { href: href("waiting", { topic: message.realTopic, key: message.id }) },
    t("It has not reached topic {} yet.", message.realTopic),
  );
  return [
    el("h3", {}, t("Groups")),
    message.realTopic
      ? waits
      : table(
          [
            [t("Group"), "group", link("group")],
            [t("State"), "state", state],
            [t("Retries"), "retries", count],
            ["", "note", fromBroker],
          ],
          t("No group has offsets on this queue."),
          groups,
        ),
    el("h3", {}, t("Trace")),
    table(
      [
        [t("Time"), "eventTime", time],
        [t("Event"), "event", fromBroker],
        [t("Group"), "group"],
        [t("Took, ms"), "tookMs", count],
        [t("Outcome"), "outcome", fromBroker],
      ],
      !events
        ? t("This user may not read the trace topic.")
        : t("There is no trace. It needs traceTopicEnable=true on a broker, and enableMsgTrace in remoting clients."),
      events ?? [],
    ),
  ];
}

/**
 * The ways to have a message consumed again. Dead letters have their own page for that.
 * @param {Row} message
 */
function repeats(message) {
  if (message.realTopic || message.topic.startsWith("%DLQ%")) return null;
  const status = statusLine();
  async function sendAgain() {
    const warning = note(t("Each group that reads {} will get a copy.", message.topic));
    if (!(await confirmed(t("Send this message again?"), t("Send"), warning))) return undefined;
    const sent = await change("resend", keyOf(message));
    return `${sent.status} ${sent.id}`;
  }
  return actions(
    needing(
      "send",
      button(t("Send again"), () => status.report(sendAgain)),
    ),
    button(t("Deliver to one member"), () => status.report(() => deliver(keyOf(message)))),
    status,
  );
}

/** @type {(message: Row, charset?: string) => HTMLElement} */
export function details(message, charset) {
  const progress = el("div", {}, note(t("Loading…")));
  api("trace", keyOf(message)).then(
    (trace) => progress.replaceChildren(...progressOf(message, trace)),
    (error) => progress.replaceChildren(failure(error)),
  );
  const place = pairs([
    [t("Id"), message.id],
    [t("Offset id"), message.offsetId],
    [t("Topic"), link("topic")(message.realTopic ?? message.topic, message)],
    [t("Location"), t("{}, queue {}, offset {}", message.broker, message.queue, message.offset)],
    [t("Sent at"), t("{} from {}", time(message.bornTime), message.bornHost)],
    [t("Stored at"), time(message.storeTime)],
    [t("Retries"), count(message.reconsumeTimes)],
  ]);
  /** @type {(title: string, content: Node) => HTMLElement} */
  const part = (title, content) => el("div", {}, el("h3", {}, title), content);
  const columns = el(
    "div",
    { className: "columns" },
    part(t("Record"), place),
    part(t("Properties"), pairs(Object.entries(message.properties))),
  );
  const parts = [bodyOf(message, charset), columns, progress, repeats(message)];
  return el("section", { id: "message", ariaLabel: t("Message") }, parts);
}
