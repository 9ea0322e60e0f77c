// Requests to the broker, and the session that they carry.
import { showForm } from "./dialogs.js";
import { fromBroker, t } from "./i18n.js";
import { byId, el, note } from "./parts.js";

export class LoginNeeded extends Error {}
export class Forbidden extends Error {}

/** @type {Record<number, new (message: string, options: ErrorOptions) => Error>} */
const ERRORS = { 401: LoginNeeded, 403: Forbidden };

/**
 * The `cause` of a refusal is the server's English text.
 * @param {string} call
 * @param {Fields} fields
 * @returns {Promise<Row>}
 */
export async function request(call, fields = {}, method = "GET") {
  const form = new URLSearchParams(fields);
  const headers = { "X-Console-Token": sessionStorage.token ?? "", "X-Requested-With": "uringmq" };
  const sent =
    method === "GET"
      ? fetch(`api/${call}?${form}`, { headers })
      : fetch(`api/${call}`, { method, headers, body: form });
  const isRead = method === "GET" || call === "login";
  const noResponse = () =>
    Promise.reject(
      new Error(isRead ? t("The broker cannot be reached.") : t("No response came, so this may or may not be done.")),
    );
  const response = await sent.catch(noResponse);
  const body = await response.json().catch(() => (response.ok ? noResponse() : { error: `HTTP ${response.status}` }));
  if (!response.ok) throw new (ERRORS[response.status] ?? Error)(fromBroker(body.error), { cause: body.error });
  return body;
}

export async function showSession() {
  const session = await request("session");
  byId("account").textContent = session.user ? t("Log out {}", session.user) : t("Log in");
  dispatchEvent(new Event("session"));
  return session;
}

/** Loads the first page anew, so that nothing of the last user stays in this tab's page or memory. */
function startOver() {
  delete sessionStorage.notice;
  location.replace(location.pathname);
}

/** @param {string} why */
async function ask(why) {
  const hint = note(`${why} ${fromBroker((await showSession()).hint)}`);
  const user = el("input", {
    name: "user",
    autocomplete: "username",
    value: sessionStorage.user ?? "admin",
    required: true,
  });
  const password = el("input", {
    name: "password",
    type: "password",
    autocomplete: "current-password",
    required: true,
    autofocus: true,
  });
  /** @type {import("./editors.js").Inputs} */
  const inputs = { user: [t("User"), user], password: [t("Password"), password] };
  const session = await showForm({ title: t("Log in"), verb: t("Log in"), content: [hint], inputs }, async (values) => {
    sessionStorage.token = (await request("login", values, "POST")).token;
    const lastUser = sessionStorage.user ?? values.user;
    sessionStorage.user = values.user;
    return lastUser === values.user ? showSession() : startOver();
  });
  return session !== undefined;
}

/**
 * One dialog serves all calls that wait for it.
 * @type {Promise<boolean> | null}
 */
let asking = null;

/** Returns whether the user has logged in. */
export const logIn = (why = "") => (asking ??= ask(why).finally(() => (asking = null)));

export async function logOut() {
  await request("logout", {}, "POST");
  delete sessionStorage.token;
  delete sessionStorage.user;
  startOver();
}
