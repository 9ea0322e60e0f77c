// Requests to the broker, and the session that they carry.
import { fromBroker, t } from "./i18n.js";
import { actions, button, byId, el, field, messageOf, note } from "./parts.js";

export class LoginNeeded extends Error {}
export class Forbidden extends Error {}

/** @type {Record<number, new (message: string) => Error>} */
const ERRORS = { 401: LoginNeeded, 403: Forbidden };

/**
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
  const response = await sent.catch(() => Promise.reject(new Error(t("The broker cannot be reached."))));
  const body = await response.json().catch(() => ({ error: `HTTP ${response.status}` }));
  if (!response.ok) throw new (ERRORS[response.status] ?? Error)(fromBroker(body.error));
  return body;
}

export async function showSession() {
  const session = await request("session");
  byId("account").textContent = session.user ? t("Log out {}", session.user) : t("Log in");
  const rights = session.user && (await request("rights").catch(() => null));
  document.body.classList.toggle("restricted", rights?.result.cluster === false);
  return session;
}

/** Loads the first page anew, so that nothing of the last user stays in this tab's page or memory. */
const startOver = () => location.replace(location.pathname);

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
  const [error, dialog] = [el("p", { className: "bad", role: "alert" }), el("dialog", { ariaLabel: t("Log in") })];
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    try {
      sessionStorage.token = (await request("login", { user: user.value, password: password.value }, "POST")).token;
      const lastUser = sessionStorage.user ?? user.value;
      sessionStorage.user = user.value;
      if (lastUser !== user.value) return startOver();
      await showSession();
      dialog.close("done");
    } catch (cause) {
      error.textContent = messageOf(cause);
    }
  };
  const buttons = actions(
    button(t("Cancel"), () => dialog.close()),
    el("button", { className: "primary" }, t("Log in")),
  );
  dialog.append(
    el(
      "form",
      { onsubmit },
      el("h2", {}, t("Log in")),
      hint,
      field(t("User"), user),
      field(t("Password"), password),
      error,
      buttons,
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
  await new Promise((resolve) => (dialog.onclose = resolve));
  dialog.remove();
  return dialog.returnValue === "done";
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
