// The page that finds messages.
import { t } from "./i18n.js";
import { request } from "./login.js";
import { button, card, el, field, go, href, note, select, statusLine, suggestions } from "./parts.js";
import { filterFields, results, valuesOf } from "./results.js";
import { exportMessages } from "./transfer.js";

/**
 * The ways to find messages without a scan, and their fields.
 * @type {Record<string, string[] | undefined>}
 */
const LOOKUPS = { id: ["id"], key: ["key"], offset: ["broker", "queue", "offset"] };

/**
 * An input that suggests the names of topics.
 * @param {string} value
 */
export function topicField(value = "") {
  const input = el("input", { name: "topic", value, required: true });
  const names = suggestions(input, "topic-names");
  /** @param {Row} response Its warnings are not about this page. */
  const suggest = ({ result }) =>
    names.fill(/** @type {Row[]} */ (result).filter((row) => !row.system).map((row) => row.topic));
  input.addEventListener("focus", () => request("topics").then(suggest, () => {}), { once: true });
  return [field(t("Topic"), input), names];
}

/** @type {(fields: Fields) => Page} */
export function messages(fields) {
  const chosen =
    fields.order ??
    Object.keys(LOOKUPS).find((name) => fields[name]) ??
    (fields.from || fields.to ? "oldest" : "newest");
  const way = select(
    [
      ["newest", t("Newest")],
      ["oldest", t("Oldest")],
      ["live", t("Live")],
      ["key", t("By key")],
      ["id", t("By id")],
      ["offset", t("By offset")],
    ],
    chosen,
  );
  const ofScans = filterFields(fields);
  /** @type {(name: string, label: string, more?: Partial<HTMLInputElement>) => [string, HTMLLabelElement]} */
  const input = (name, label, more) => [name, field(label, el("input", { name, value: fields[name] ?? "", ...more }))];
  const number = { inputMode: "numeric", className: "short" };
  const inputs = new Map([
    input("id", t("Message id")),
    input("broker", t("Broker"), { placeholder: t("All"), className: "short" }),
    input("queue", t("Queue"), number),
    input("offset", t("Offset"), number),
    ...ofScans,
  ]);
  const isScan = (/** @type {string} */ name) => !(name in LOOKUPS);
  const showInputs = (way.onchange = () => {
    const lookup = LOOKUPS[way.value];
    for (const [name, label] of inputs) {
      const isUsed = lookup
        ? lookup.includes(name) || name === "charset"
        : ofScans.has(name) && !(way.value === "live" && name === "to");
      label.hidden = !isUsed;
      /** @type {HTMLInputElement} */ (label.control).required = name !== "broker" && !!lookup?.includes(name);
    }
  });
  showInputs();
  const status = statusLine();
  /** @type {(label: string, withWaiting: boolean) => HTMLElement} */
  const exporter = (label, withWaiting) =>
    button(
      label,
      () => form.reportValidity() && status.report(() => exportMessages(valuesOf(form), status, withWaiting)),
    );
  const exporters = [exporter(t("Export"), false), exporter(t("Export with waiting messages"), true)];
  const form = el(
    "form",
    { className: "actions" },
    topicField(fields.topic),
    field(t("Find"), way),
    [...inputs.values()],
    el("button", { className: "primary" }, t("Search")),
    exporters,
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    go(href("messages", { ...valuesOf(form), ...(isScan(way.value) && { order: way.value }) }));
  };
  const showExporters = (form.onchange = () => {
    for (const it of exporters) it.hidden = ["id", "offset"].includes(way.value);
  });
  showExporters();
  const query = isScan(chosen) ? { ...fields, order: chosen } : fields;
  const found = fields.topic
    ? results(query, [
        [t("Tag"), "tags"],
        [t("Keys"), "keys"],
        [t("Body"), "preview"],
      ])
    : note(t("Choose a topic."));
  return { title: t("Messages"), nodes: [card(null, form, status), found] };
}
