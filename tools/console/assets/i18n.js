// The page's language. English texts are the keys of the translations, and `{}` stands for a value.
import { FINDINGS } from "./zh-broker.js";
import { CHECKS } from "./zh-checks.js";
import { REMARKS } from "./zh-server.js";
import { TEXTS } from "./zh.js";

export const isChinese = (localStorage.language ?? navigator.language).startsWith("zh");

export function switchLanguage() {
  localStorage.language = isChinese ? "en" : "zh";
  location.reload();
}

/**
 * In a translation, `{0}` and `{1}` can change the order of the values.
 * @param {string} template
 * @param {(string | number)[]} values
 */
function fill(template, values) {
  let next = 0;
  return template.replace(/\{[=+]?(\d?)\}/g, (_, index) => String(values[index ? Number(index) : next++]));
}

/**
 * @param {string} text
 * @param {...(string | number)} values
 */
export const t = (text, ...values) => fill((isChinese && TEXTS.get(text)) || text, values);

const OF_SERVERS = new Map(Object.entries({ ...REMARKS, ...CHECKS, ...FINDINGS }));
const PATTERNS = [...OF_SERVERS].map(([english, chinese]) => ({ parts: english.split("{}"), chinese }));
/** A pattern with no more fixed text than this, such as `{} is {}`, also matches sentences that it is not meant for. */
const VAGUE_CHARS = 6;
/** @type {Fields} */
const JOINTS = { "; ": "；", ": ": "：", ". ": "。", ", ": "，" };
/** The most pieces of one text that are tried, because a text from a client can be split in very many ways. */
const PIECES_MAX = 1000;
/** A text with more joints of one kind is a list of names or values, and is not split at them. */
const JOINTS_MAX = 12;

/**
 * Returns what stands between the fixed parts of a pattern, or null if the text does not match.
 * @param {string} text
 * @param {string[]} parts
 */
function valuesIn(text, parts) {
  if (!text.startsWith(parts[0])) return null;
  const values = [];
  let at = parts[0].length;
  for (let index = 1; index < parts.length; index++) {
    const part = parts[index];
    const found = text.indexOf(part, index === parts.length - 1 ? Math.max(at, text.length - part.length) : at);
    if (found < 0) return null;
    values.push(text.slice(at, found));
    at = found + part.length;
  }
  return at === text.length ? values : null;
}

/** @param {string} text */
const isBalanced = (text) => text.split("(").length === text.split(")").length;

/** @typedef {{ text: string, covered: number }} Reading A translation, and how many English characters it replaces. */

/**
 * Servers nest and join their texts, so this finds the reading that leaves the least English.
 * @param {string} text
 * @param {Map<string, Reading>} known
 * @returns {Reading}
 */
function bestReading(text, known) {
  let best = known.get(text) ?? { text, covered: 0 };
  if (known.has(text) || known.size >= PIECES_MAX) return best;
  known.set(text, best);
  /** @type {(chinese: string, values: string[], own: number) => void} */
  const consider = (chinese, values, own) => {
    if (isBalanced(text) && !values.every(isBalanced)) return;
    // A single word may be a name. `{=0}` marks a value that is a user's text, and `{+0}` one that is the server's.
    /** @type {(value: string, index: number) => boolean} */
    const isProse = (value, index) =>
      chinese.includes(`{+${index}}`) || (value.includes(" ") && !chinese.includes(`{=${index}}`));
    const inner = values.map((value, index) =>
      isProse(value, index) ? bestReading(value, known) : { text: value, covered: 0 },
    );
    const hasProse = inner.some((reading) => !reading.covered && /\b[a-z]+ [a-z]+\b/i.test(reading.text));
    if (own > 0 && own <= VAGUE_CHARS && hasProse) return;
    const covered = inner.reduce((total, reading) => total + reading.covered, own);
    const texts = inner.map((reading) => reading.text);
    if (covered > best.covered) best = { text: fill(chinese, texts), covered };
  };
  for (const { parts, chinese } of PATTERNS) {
    const values = valuesIn(text, parts);
    if (values) consider(chinese, values, parts.join("").length);
  }
  const joints = [/; /g, /[:.] /g, /, /g].map((kind) => [...text.matchAll(kind)]);
  for (const { 0: joint, index } of joints.filter((found) => found.length <= JOINTS_MAX).flat()) {
    const rest = text.slice(index + joint.length);
    consider(`{}${JOINTS[joint]}{}`, [text.slice(0, index), rest], 0);
    if (joint === ". ") consider("{}{}", [text.slice(0, index + 1), rest], 0);
  }
  // Some texts have no placeholder for the name that stands before or after them.
  const [, subject, predicate] = /^(\S+(?: = '.*?')?) ((?:is|has) .*)$/.exec(text) ?? [];
  if (subject) consider("{} {}", [subject, predicate], 0);
  const [, kind, name] = /^(.*) (\S+)$/.exec(text) ?? [];
  if (OF_SERVERS.has(kind)) consider(`${OF_SERVERS.get(kind)} {}`, [name], kind.length);
  known.set(text, best);
  return best;
}

/**
 * Translates a warning, an error, a finding or a remedy from a server. Unknown parts stay in English.
 * @param {string} text
 */
export const fromBroker = (text) => (isChinese ? bestReading(text, new Map()).text : text);
