// The page's language. English texts are the keys of the translations, and `{}` stands for a value.
import { FINDINGS, TEXTS } from "./zh.js";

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
  return template.replace(/\{(\d?)\}/g, (_, index) => String(values[index ? Number(index) : next++]));
}

/**
 * @param {string} text
 * @param {...(string | number)} values
 */
export const t = (text, ...values) => fill((isChinese && TEXTS.get(text)) || text, values);

const PATTERNS = [...FINDINGS].map(([english, chinese]) => {
  const parts = english.split("{}").map((part) => part.replace(/[.*+?^$()|[\]\\]/g, "\\$&"));
  return { pattern: new RegExp(`^${parts.join("(.*?)")}$`), chinese };
});

/**
 * Translates a finding or a remedy from the broker. An unknown one stays in English.
 * @param {string} text
 */
export function fromBroker(text) {
  for (const { pattern, chinese } of isChinese ? PATTERNS : []) {
    const match = pattern.exec(text);
    if (match) return fill(chinese, match.slice(1));
  }
  return text;
}
