// The page that finds messages.
import { api } from "./api.js";
import { t } from "./i18n.js";
import { button, card, el, field, go, href, note, select, statusLine } from "./parts.js";
import { filterFields, results, valuesOf } from "./results.js";
import { exportMessages } from "./transfer.js";

/**
 * An input that suggests the names of topics.
 * @param {string} value
 */
export function topicField(value = "") {
  const [input, names] = [el("input", { name: "topic", value, required: true }), el("datalist", { id: "topic-names" })];
  input.setAttribute("list", names.id);
  /** @param {Row[]} all */
  const suggest = (all) =>
    names.append(...all.filter((row) => !row.system).map((row) => el("option", { value: row.topic })));
  input.addEventListener("focus", () => api("topics").then(suggest, () => {}), { once: true });
  return [field(t("Topic"), input), names];
}

/** @type {(fields: Fields) => Page} */
export function messages(fields) {
  const chosen =
    fields.order ?? (fields.id ? "id" : fields.key ? "key" : fields.from || fields.to ? "oldest" : "newest");
  const way = select(
    [
      ["newest", t("Newest")],
      ["oldest", t("Oldest")],
      ["live", t("Live")],
      ["key", t("By key")],
      ["id", t("By id")],
    ],
    chosen,
  );
  const inputs = filterFields(fields).set(
    "id",
    field(t("Message id"), el("input", { name: "id", value: fields.id ?? "" })),
  );
  const isScan = (/** @type {string} */ name) => !inputs.has(name);
  const showInputs = (way.onchange = () => {
    for (const [name, label] of inputs) {
      const isUsed = isScan(way.value)
        ? name !== "id" && !(way.value === "live" && name === "to")
        : name === way.value || name === "charset";
      label.hidden = !isUsed;
      /** @type {HTMLInputElement} */ (label.control).required = name === way.value;
    }
  });
  showInputs();
  const status = statusLine();
  const save = button(
    t("Export"),
    () => form.reportValidity() && status.report(() => exportMessages(valuesOf(form), status)),
  );
  const form = el(
    "form",
    { className: "actions" },
    topicField(fields.topic),
    field(t("Find"), way),
    [...inputs.values()],
    el("button", { className: "primary" }, t("Search")),
    save,
  );
  form.onsubmit = (event) => {
    event.preventDefault();
    go(href("messages", { ...valuesOf(form), ...(isScan(way.value) && { order: way.value }) }));
  };
  form.onchange = () => (save.hidden = way.value === "id");
  save.hidden = chosen === "id";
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
