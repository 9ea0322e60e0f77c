// The calls of the broker's API, and the warnings that come with their results.
import { fromBroker } from "./i18n.js";
import { LoginNeeded, logIn, request } from "./login.js";
import { byId, el, finding } from "./parts.js";

/**
 * The last warnings of each call, so that one call does not hide those of another.
 * @type {Map<string, string[]>}
 */
const problems = new Map();

/**
 * @param {string} call
 * @param {string[]} texts
 */
export function showProblems(call, texts) {
  problems.set(call, texts);
  const all = new Set([...problems.values()].flat());
  byId("problems").replaceChildren(...[...all].map((text) => el("p", {}, fromBroker(text))));
}

export function clearProblems() {
  problems.clear();
  showProblems("", []);
}

/**
 * Asks for a login if the call needs one.
 * @type {(call: string, fields?: Fields, method?: string) => Promise<Row>}
 */
function send(call, fields, method) {
  const attempt = () => request(call, fields, method);
  return attempt().catch(async (error) =>
    error instanceof LoginNeeded && (await logIn(error.message)) ? attempt() : Promise.reject(error),
  );
}

/**
 * Returns the call's result, and shows its warnings at the top of the page.
 * @type {(call: string, fields?: Fields, method?: string) => Promise<any>}
 */
export async function api(call, fields, method) {
  const page = location.hash;
  const response = await send(call, fields, method);
  if (page === location.hash) showProblems(call, response.problems);
  return response.result;
}

/** @type {(call: string, fields: Fields) => Promise<any>} */
export const change = (call, fields) => api(call, fields, "POST");

/**
 * For a call that prepares a confirmation. Its warnings belong there, so they are added to the result as `warnings`.
 * @type {(call: string, fields: Fields, method?: string) => Promise<Row & { warnings: string[] }>}
 */
export async function preview(call, fields, method) {
  const { result, problems } = await send(call, fields, method);
  return { ...result, warnings: problems };
}

/** @param {string[]} warnings */
export const warningsOf = (warnings) => [...new Set(warnings)].map((text) => finding(fromBroker(text), null));
