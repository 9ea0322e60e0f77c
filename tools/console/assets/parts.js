// What pages are built from. Text only ever becomes text nodes, so names, keys and bodies cannot turn into markup.
import { fromBroker } from "./i18n.js";

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @param {...(Child | Child[])} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function el(tag, properties = {}, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  for (const child of children.flat()) {
    if (child !== null && child !== undefined && child !== false)
      node.append(child instanceof Node ? child : `${child}`);
  }
  return node;
}

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @type {(page: string, fields: Fields) => string} */
export const href = (page, fields) => `#/${page}?${new URLSearchParams(fields)}`;

/** @type {(page: string) => Show} */
export const link = (page) => (name) => el("a", { href: href(page, { name }) }, name);

/** @param {string} text */
export const note = (text) => el("p", { className: "muted" }, text);

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @param {unknown} error */
export const failure = (error) => el("p", { className: "bad" }, messageOf(error));

/** @type {(title: string | null, ...children: (Child | Child[])[]) => HTMLElement} */
export const card = (title, ...children) =>
  el("section", { className: "card" }, title && el("h2", {}, title), ...children);

/** @param {...(Child | Child[])} children */
export const actions = (...children) => el("div", { className: "actions" }, ...children);

/** @type {(label: string, input: HTMLElement) => HTMLLabelElement} */
export const field = (label, input) => el("label", {}, label, input);

/** @type {(label: string, onclick: () => unknown) => HTMLButtonElement} */
export const button = (label, onclick) => el("button", { type: "button", onclick }, label);

/** @type {(label: string, oninput: () => unknown) => HTMLInputElement} */
export const searchBox = (label, oninput) =>
  el("input", { type: "search", placeholder: label, ariaLabel: label, oninput });

/** @type {(box: HTMLInputElement, ...texts: (string | null)[]) => boolean} */
export const matches = (box, ...texts) =>
  texts.some((text) => text?.toLowerCase().includes(box.value.trim().toLowerCase()));

/**
 * @param {[value: string, label: string][]} choices
 * @param {string} [chosen]
 */
export const select = (choices, chosen) =>
  el(
    "select",
    {},
    choices.map(([value, label]) => el("option", { value, selected: value === chosen }, label)),
  );

/**
 * Has an input suggest the values that `fill` is given. Returns the list, which must be placed in the page.
 * @param {HTMLInputElement} input
 * @param {string} id
 */
export function suggestions(input, id) {
  const list = el("datalist", { id });
  input.setAttribute("list", id);
  /** @param {string[]} values */
  const fill = (values) => list.replaceChildren(...values.map((value) => el("option", { value })));
  return Object.assign(list, { fill });
}

/** @type {(form: Element | null) => HTMLInputElement[]} */
export const visibleInputs = (form) =>
  /** @type {HTMLInputElement[]} */ ([...(form?.querySelectorAll("label:not([hidden]) [name]") ?? [])]);

/** @param {[name: string, value: Child][]} rows */
export const pairs = (rows) =>
  el(
    "dl",
    {},
    rows.flatMap(([name, value]) => [el("dt", {}, name), el("dd", {}, value ?? "–")]),
  );

/** @param {[name: string, value: string, isBad?: boolean][]} rows */
export const tiles = (rows) =>
  rows.map(([name, value, isBad]) =>
    el("div", { className: "tile" }, el("span", {}, name), el("b", { className: isBad ? "bad" : "" }, value)),
  );

/** @type {(cause: string, remedy: string | null, isFault?: boolean) => HTMLElement} */
export const finding = (cause, remedy, isFault) =>
  el(
    "div",
    { className: isFault ? "finding fault" : "finding" },
    el("b", {}, cause),
    remedy && el("div", {}, fromBroker(remedy)),
  );

/** @type {(rows: Row[], key: string) => number} */
export const sum = (rows, key) => rows.reduce((total, row) => total + (row[key] ?? 0), 0);

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Draws the current page again. */
export const reload = () => dispatchEvent(new Event("hashchange"));

/** @param {string} target */
export function go(target) {
  if (location.hash === target) reload();
  location.hash = target;
}

/** A line that reports the outcome of an action. */
export function statusLine() {
  const node = el("p", { role: "status" });
  /** @type {(className: string, text?: string) => void} */
  const show = (className, text = "") => {
    Object.assign(node, { className, textContent: text });
    if (text && !node.isConnected) dispatchEvent(new CustomEvent("outcome", { detail: text }));
  };
  /** @param {() => Promise<string | undefined>} action Returns the text to show. */
  const report = (action) =>
    action().then(
      (text) => show("good", text),
      (error) => show("bad", messageOf(error)),
    );
  return Object.assign(node, { report });
}

/**
 * @param {string} name
 * @param {BlobPart[]} parts
 */
export function download(name, parts) {
  const url = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  el("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
