// One broker's settings.
import { change } from "./api.js";
import { confirmed, showForm } from "./dialogs.js";
import { fromBroker, t } from "./i18n.js";
import { panel, rowButton, savedOn } from "./panel.js";
import { actions, card, el, finding, matches, note, pairs, searchBox, select, statusLine } from "./parts.js";
import { needing } from "./rights.js";
import { table } from "./table.js";

/** @type {Fields} */
const CHANGES = {
  live: t("at run time"),
  group: t("at run time, for the broker group"),
  restart: t("with a restart"),
  file: t("only in the file"),
  ignored: t("has no effect"),
  unknown: t("unknown"),
};

/** @param {Row} row */
const isEditable = (row) => !row.isSecret && ["live", "group", "unknown"].includes(row.change);

/** @type {Record<string, [label: string, isShown: (row: Row) => boolean]>} */
const VIEWS = {
  used: [t("Settings that have an effect"), (row) => row.change !== "ignored"],
  editable: [t("Changeable at run time"), isEditable],
  all: [t("All settings"), () => true],
};

/** @param {string | null} markdown */
const plain = (markdown) => (markdown ?? "").replace(/\[([^\]]*)\]\([^)]*\)|`/g, "$1");

/** @type {(address: string, broker: Row, row: Row) => Promise<string | undefined>} */
function editSetting(address, broker, row) {
  const isOfGroup = row.change === "group";
  /** @type {Fields} */
  const scopes = {
    ...(!isOfGroup && { broker: t("only {}", address) }),
    group: t("all running replicas of {}", broker.broker),
    cluster: t("all running brokers of {}", broker.cluster),
  };
  /** @type {import("./editors.js").Inputs} */
  const inputs = {
    value: [
      row.values ? t("Value ({})", plain(fromBroker(row.values))) : t("Value"),
      el("input", { value: row.value }),
    ],
    scope: [t("Apply to"), select(Object.entries(scopes), row.isOfHost ? "broker" : "group")],
  };
  const form = { title: t("Edit {}", row.key), verb: t("Save"), content: [note(plain(row.description))], inputs };
  return showForm(form, async ({ value, scope }) => {
    const summary = pairs([
      [t("Current value"), row.value],
      [t("New value"), value],
      [t("Apply to"), scopes[scope]],
    ]);
    const warning = isOfGroup && finding(t("This setting decides what is kept. Keeping less can lose messages."), null);
    if (!(await confirmed(t("Change {}?", row.key), t("Change"), summary, warning))) return undefined;
    return savedOn(await change("save-broker-setting", { address, key: row.key, value, scope }));
  });
}

/** @type {(fields: Fields) => Page} */
export function broker({ address = "" }) {
  const status = statusLine();
  /** @type {Row} */
  let shown = {};
  /** @type {Row[]} */
  let settings = [];
  /** @param {Row} row */
  const edit = async (row) => {
    await status.report(() => editSetting(address, shown, row));
    await content.load();
    if (status.textContent) status.scrollIntoView({ block: "nearest" });
  };
  const rows = table(
    [
      [
        t("Setting"),
        "key",
        (key, row) =>
          el(
            "div",
            { className: "wrap" },
            el("code", {}, key),
            el("div", { className: "muted", lang: "en" }, plain(row.description)),
          ),
      ],
      [t("Value"), "value", (value) => el("code", { className: "wrap" }, value)],
      [t("Source"), "source", (text) => el("div", { className: "wrap" }, fromBroker(text))],
      [t("Can be changed"), "change", (how) => CHANGES[how] ?? how],
      [
        "",
        "key",
        (_, row) =>
          isEditable(row) &&
          needing(
            "operate",
            rowButton(t("Edit"), () => edit(row)),
          ),
      ],
    ],
    t("Nothing matches."),
    undefined,
    { hasSearch: false },
  );
  const fill = () => {
    const [, isShown] = VIEWS[view.value];
    rows.fill(settings.filter((row) => isShown(row) && matches(filter, row.key, row.value, row.description)));
  };
  const filter = searchBox(t("Search the settings"), fill);
  const view = select(Object.entries(VIEWS).map(([name, [label]]) => [name, label]));
  Object.assign(view, { ariaLabel: t("Which settings"), onchange: fill });
  const content = panel("broker-settings", { address }, (/** @type {Row & { settings: Row[] }} */ result) => {
    // Apache's brokers describe no key.
    const undescribed = result.settings.some((row) => row.change) ? "ignored" : "unknown";
    shown = result;
    settings = result.settings.map((row) => ({ ...row, change: row.change ?? undescribed }));
    fill();
    return [card(t("{} at {}", result.broker, address), actions(filter, view), status, rows)];
  });
  content.id = "settings";
  content.load();
  return { title: t("Broker settings"), section: "overview", nodes: [content] };
}
