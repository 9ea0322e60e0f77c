// The calls of the broker's API, and the warnings that come with their results.
import { fromBroker } from "./i18n.js";
import { LoginNeeded, logIn, request } from "./login.js";
import { byId, el } from "./parts.js";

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
 * @param {string} call
 * @param {Fields} [fields]
 * @returns {Promise<any>}
 */
export async function api(call, fields, method = "GET") {
  const [send, page] = [() => request(call, fields, method), location.hash];
  const response = await send().catch(async (error) =>
    error instanceof LoginNeeded && (await logIn(error.message)) ? send() : Promise.reject(error),
  );
  if (page === location.hash) showProblems(call, response.problems);
  return response.result;
}

/** @type {(call: string, fields: Fields) => Promise<any>} */
export const change = (call, fields) => api(call, fields, "POST");
