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

/** @param {number} value */
export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
  const power = Math.floor(Math.log2(Math.max(1, value)) / 10);
  return `${rate(value / 1024 ** power)} ${units[power]}`;
}

/** @type {Set<Show | undefined>} */
const NUMBERS = new Set([count, rate, flagged, span, bytes]);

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

const WEEK_MS = 7 * 864e5;

/**
 * This browser's time zone, in which the broker reads typed dates: the minutes east of UTC five years ago, and then
 * each change up to a year from now, as MS:MINUTES.
 */
export function zone() {
  /** @param {number} ms */
  const minutesAt = (ms) => -new Date(ms).getTimezoneOffset();
  const start = Date.now() - 261 * WEEK_MS;
  const parts = [String(minutesAt(start))];
  for (let week = start; week < Date.now() + 52 * WEEK_MS; week += WEEK_MS) {
    let [before, after] = [week, week + WEEK_MS];
    if (minutesAt(before) === minutesAt(after)) continue;
    while (after - before > 1) {
      const middle = Math.floor((before + after) / 2);
      if (minutesAt(middle) === minutesAt(week)) before = middle;
      else after = middle;
    }
    parts.push(`${after}:${minutesAt(after)}`);
  }
  return parts.join(",");
}
