// A list of messages that is found by index, read page by page, or followed live, and the form fields that filter it.
import { api } from "./api.js";
import { count, time, zone } from "./format.js";
import { t } from "./i18n.js";
import { details, textOf } from "./message.js";
import { tellOnPage } from "./mistakes.js";
import { actions, button, card, el, field, note, select, sleep, visibleInputs } from "./parts.js";
import { table } from "./table.js";

const PREVIEW_CHARS = 200;
const LIVE_ROWS = 100;
const LIVE_MS = 1000;

/**
 * The inputs that select messages in a scan, by the names of their fields.
 * @param {Fields} fields
 */
export function filterFields(fields) {
  /** @type {(name: string, label: string, placeholder?: string) => [string, HTMLLabelElement]} */
  const input = (name, label, placeholder = "") => [
    name,
    field(label, el("input", { name, value: fields[name] ?? "", placeholder, className: "short" })),
  ];
  const charset = Object.assign(
    select(
      [
        ["", "UTF-8"],
        ["gbk", "GBK"],
        ["big5", "Big5"],
      ],
      fields.charset,
    ),
    { name: "charset" },
  );
  return new Map([
    input("key", t("Key")),
    input("body", t("Body contains")),
    input("sql", "SQL92", "region = 'eu'"),
    input("tag", t("Tag"), "A || B"),
    input("from", t("From"), "1h"),
    input("to", t("To"), "2026-01-31 08:00"),
    ["charset", field(t("Character set"), charset)],
  ]);
}

/**
 * The values of a form's visible inputs that are not empty.
 * @param {HTMLFormElement} form
 * @returns {Fields}
 */
export const valuesOf = (form) =>
  Object.fromEntries(
    visibleInputs(form)
      .map((input) => [input.name, input.value.trim()])
      .filter(([, value]) => value),
  );

/** @type {(fields: Fields) => Fields} */
export const forBroker = (fields) => ({ ...fields, zone: zone() });

/**
 * Identifies a row. Resends share an id, and the messages of a batch share an offset id.
 * @param {Row} message
 */
const placeOf = (message) => `${message.offsetId}/${message.offset}`;

/**
 * @param {Fields} fields Without `order`, a lookup in the index.
 * @param {Column[]} columns Those after the id and the time.
 */
export function results(fields, columns) {
  const heading = el("h2", {}, t("Loading…"));
  const footer = el("div");
  /** @type {{ message: Row, view: HTMLElement } | null} */
  let open = null;
  /** @param {Row} message */
  const opened = (message) => ({ message, view: details(message, fields.charset) });
  /** @param {Row} message */
  const isOpen = (message) => open !== null && placeOf(open.message) === placeOf(message);

  /** @param {Row} message */
  function toggle(message) {
    open = isOpen(message) ? null : opened(message);
    rows.draw();
    [...rows.querySelectorAll("button")].find((it) => it.value === placeOf(message))?.focus();
    open?.view.querySelector("pre")?.scrollIntoView({ block: "nearest" });
  }

  /** @type {Show} */
  const opener = (id, message) =>
    Object.assign(el("button", { type: "button", onclick: () => toggle(message) }, el("span", {}, el("bdi", {}, id))), {
      className: "link opener",
      title: id,
      value: placeOf(message),
      ariaExpanded: String(isOpen(message)),
    });
  const rows = table(
    [[t("Id"), "id", opener], [t("Stored at"), "storeTime", time], ...columns],
    t("Nothing was found."),
    undefined,
    { detailsOf: (message) => isOpen(message) && open?.view, hasSearch: false },
  );
  const node = card(null, heading, rows, footer);

  /** @param {Row[]} found */
  function fill(found) {
    heading.textContent = found.length === 1 ? t("1 message") : t("{} messages", found.length);
    open = found.length === 1 && fields.order !== "live" ? opened(found[0]) : null;
    rows.fill(
      found.map((message) => ({ ...message, preview: textOf(message, fields.charset).slice(0, PREVIEW_CHARS) })),
    );
  }

  /** @param {string} cursor */
  const search = (cursor) => api("search", { ...forBroker(fields), cursor });

  /**
   * @param {number} scanned
   * @param {boolean} asks Whether to wait until the user wants the search to go on.
   */
  async function showNotYet(scanned, asks) {
    [heading.textContent, rows.hidden] = [t("Not yet"), true];
    const progress = note(t("No match among the {} messages that were read. More are left.", count(scanned)));
    if (!asks) return footer.replaceChildren(progress);
    await new Promise((resolve) =>
      footer.replaceChildren(
        actions(
          button(t("Keep searching"), () => resolve(null)),
          progress,
        ),
      ),
    );
    footer.replaceChildren(progress);
  }

  /** @param {string[]} cursors Those of the pages so far; the last is that of the page to show. */
  async function showPage(cursors) {
    let page = await search(cursors.at(-1) ?? "");
    let scanned = page.scanned;
    // A search ends when its time is used up, with or without a match.
    for (let isAsked = false; page.messages.length === 0 && page.cursor; isAsked = true) {
      await showNotYet(scanned, !isAsked);
      if (!node.isConnected) return;
      page = await search(page.cursor);
      scanned += page.scanned;
    }
    rows.hidden = false;
    fill(page.messages);
    /** @type {(label: string, next: string[]) => HTMLElement} */
    const turn = (label, next) => button(label, () => showPage(next).catch(fail));
    const read = page.cursor
      ? t("Page {}. Messages read: {}. More are left.", cursors.length + 1, count(scanned))
      : t("Page {}. Messages read: {}. This is the end.", cursors.length + 1, count(scanned));
    footer.replaceChildren(
      actions(
        cursors.length > 0 && turn(t("Previous page"), cursors.slice(0, -1)),
        page.cursor && turn(t("Next page"), [...cursors, page.cursor]),
        note(read),
      ),
    );
  }

  async function follow() {
    /** @type {Row[]} */
    let found = [];
    let cursor = "";
    do {
      const page = await search(cursor);
      [found, cursor] = [[...page.messages.toReversed(), ...found].slice(0, LIVE_ROWS), page.cursor ?? ""];
      // New rows would push the open message out of view.
      if (open) heading.textContent = t("Paused while a message is open");
      else fill(found);
      footer.replaceChildren(note(t("Live: the newest {} are shown.", LIVE_ROWS)));
      await sleep(page.messages.length < LIVE_ROWS ? LIVE_MS : 0);
    } while (node.isConnected);
  }

  async function lookUp() {
    fill(await api("messages", forBroker(fields)));
    if (fields.key)
      footer.replaceChildren(
        note(
          t("The index gives each broker's newest matches. To page through all, choose Newest and give the key there."),
        ),
      );
  }

  /** @param {unknown} error */
  function fail(error) {
    heading.textContent = "";
    footer.replaceChildren(tellOnPage(error) || note(t("Nothing was searched. See the form.")));
  }

  (fields.order === "live" ? follow() : fields.order ? showPage([]) : lookUp()).catch(fail);
  return Object.assign(node, { draw: rows.draw });
}
