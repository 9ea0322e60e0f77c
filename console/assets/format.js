// Numbers and times as they are shown and typed.
import { t } from "./i18n.js";
import { el } from "./parts.js";

/** @param {number} value */
export const count = (value) => value.toLocaleString("en-US", { maximumFractionDigits: 0 });

/** @param {number} value */
export const rate = (value) => value.toLocaleString("en-US", { maximumFractionDigits: value < 100 ? 1 : 0 });

/** @param {number} value */
export const flagged = (value) => el("span", { className: value > 0 ? "warn" : "" }, count(value));

/** @param {number} ms */
export const time = (ms) => (ms > 0 ? new Date(ms).toLocaleString("sv-SE") : "–");

/** @param {number} ms */
export function span(ms) {
  if (ms >= 2 * 864e5) return t("{} days", Math.floor(ms / 864e5));
  if (ms >= 2 * 36e5) return `${Math.floor(ms / 36e5)} h`;
  if (ms >= 12e4) return `${Math.floor(ms / 6e4)} min`;
  return ms >= 1e3 ? `${Math.floor(ms / 1e3)} s` : `${ms} ms`;
}

/** @type {Set<Show | undefined>} */
const NUMBERS = new Set([count, rate, flagged, span]);

/** @param {Show | undefined} show */
export const isNumeric = (show) => NUMBERS.has(show);

/**
 * Marks a column as numbers, which are aligned right and sorted from the largest.
 * @param {Show} show
 */
export function numeric(show) {
  NUMBERS.add(show);
  return show;
}

const DATES = [
  /^(\d{4})-(\d\d)-(\d\d)(?:[ T](\d\d):(\d\d)(?::(\d\d))?)?$/,
  /^(20\d\d)(\d\d)(\d\d)(?:(\d\d)(\d\d)(\d\d))?$/,
];

/**
 * Adds this browser's time zone to a typed date, because the page shows times in that zone. The broker parses all forms.
 * @param {string} text
 */
export function withZone(text) {
  const match = DATES.map((form) => form.exec(text.trim())).find(Boolean);
  if (!match) return text;
  const [, year, month, day, hour = "00", minute = "00", second = "00"] = match;
  const local = `${year}-${month}-${day}T${hour}:${minute}:${second}`;
  const minutes = -new Date(local).getTimezoneOffset();
  if (Number.isNaN(minutes)) return text;
  const zone = [Math.trunc(Math.abs(minutes) / 60), Math.abs(minutes) % 60].map((part) => `${part}`.padStart(2, "0"));
  return `${local}${minutes < 0 ? "-" : "+"}${zone.join(":")}`;
}
