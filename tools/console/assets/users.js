// The users and policies of this broker's cluster. Passwords are only ever sent, never shown.
import { change } from "./api.js";
import { confirmed, showForm } from "./dialogs.js";
import { t } from "./i18n.js";
import { Mistake } from "./mistakes.js";
import { panel, rowButton, savedOn } from "./panel.js";
import { actions, button, card, el, finding, matches, note, searchBox, select, statusLine } from "./parts.js";
import { needing } from "./rights.js";
import { table } from "./table.js";

/** @typedef {import("./editors.js").Inputs} Inputs */
/** @typedef {{ cluster: string, brokers: Row[], users: Row[], entries: Row[] }} Access */

/** @type {Fields} */
const TYPES = { Normal: t("normal user"), Super: t("super user") };
/** @type {Fields} */
const STATES = { enable: t("enabled"), disable: t("disabled") };
/** @type {Fields} */
const DECISIONS = { Allow: t("Allow"), Deny: t("Deny") };
const ACTIONS = "Pub, Sub, Get, List, Create, Update, Delete, All";

/** @param {string} subject */
const nameOf = (subject) => subject.replace(/^User:/, "");

/** @type {(text: string, isBad: boolean) => HTMLElement} */
const marked = (text, isBad) => el("span", { className: isBad ? "bad" : "" }, text);

/** @type {Column[]} */
const ENTRY = [
  [t("Resource"), "resource", (name, row) => (row.policyType === "Default" ? t("{} (default policy)", name) : name)],
  [t("Actions"), "actions", (names) => names.join(", ")],
  [t("Decision"), "decision", (text) => marked(DECISIONS[text] ?? text, text === "Deny")],
  [t("Only from"), "sourceIps", (addresses) => addresses.join(", ")],
];

/** @type {(access: Access, row: Row) => boolean} */
const isEverywhere = (access, row) => row.brokers.length === access.brokers.length;

/**
 * A change of a row that only some broker groups have goes to just those.
 * @type {(access: Access, row?: Row) => Fields}
 */
const placeOf = (access, row) => ({ brokers: !row || isEverywhere(access, row) ? "" : row.brokers.join("\n") });

/** @param {string} name */
const ownWarning = (name) =>
  name === sessionStorage.user && finding(t("This is your own user. You may lose your access."), null);

/**
 * Creates a user, or changes `user`.
 * @type {(access: Access, user?: Row) => Promise<string | undefined>}
 */
function editUser(access, user) {
  const password = () => el("input", { type: "password", autocomplete: "new-password", required: !user });
  /** @type {Inputs} */
  const inputs = {
    ...(!user && { name: [t("Name"), el("input", { required: true, autocomplete: "off" })] }),
    password: [user ? t("New password; empty keeps the current one") : t("Password"), password()],
    again: [t("The same again"), password()],
    userType: [t("Type"), select(Object.entries(TYPES), user?.userType)],
    userStatus: [t("State"), select(Object.entries(STATES), user?.userStatus)],
  };
  const form = user
    ? { title: t("Edit {}", user.username), verb: t("Save"), content: [ownWarning(user.username)] }
    : { title: t("Create a user"), verb: t("Create") };
  return showForm({ ...form, inputs }, async ({ again, ...values }) => {
    if (again !== values.password) throw new Mistake("again", t("The passwords differ."));
    const changed = Object.entries(values).filter(([key, value]) => value !== (user?.[key] ?? ""));
    if (changed.length === 0) return t("Nothing was changed.");
    const name = user?.username ?? values.name.trim();
    if (!user && access.users.some((other) => other.username === name && isEverywhere(access, other)))
      throw new Mistake("name", t("This name is taken."));
    const fields = { ...Object.fromEntries(changed), ...placeOf(access, user), name, create: String(!user) };
    return savedOn(await change("save-user", fields));
  });
}

/** @type {(access: Access, user: Row) => Promise<string | undefined>} */
function deleteUser(access, user) {
  const name = user.username;
  const entries = access.entries.filter((entry) => nameOf(entry.subject) === name);
  const content = [
    el("p", {}, t("Clients that sign as this user will be refused. Its policies are deleted too.")),
    ownWarning(name),
    table(ENTRY, "", entries),
  ];
  return showForm({ title: t("Delete {}?", name), verb: t("Delete"), content, isDangerous: true }, async () =>
    savedOn(await change("delete-user", { name, ...placeOf(access, user) })),
  );
}

/** @param {string} resource A broker ignores the case of its kind. */
const canonical = (resource) => resource.trim().replace(/^\w+:/, (kind) => kind.toLowerCase());

/**
 * A broker replaces or deletes all entries of a resource together.
 * @type {(access: Access, like: Row, resources: string[]) => Row[]}
 */
const entriesFor = (access, { subject, policyType }, resources) =>
  access.entries.filter(
    (entry) =>
      entry.subject === subject &&
      entry.policyType === policyType &&
      resources.map(canonical).includes(canonical(entry.resource)),
  );

/**
 * Adds entries, or changes `entry`.
 * @type {(access: Access, entry?: Row) => Promise<string | undefined>}
 */
function editPolicy(access, entry) {
  const names = [...new Set(access.users.filter((user) => user.userType !== "Super").map((user) => user.username))];
  const subjects = Object.assign(select(names.map((name) => [`User:${name}`, name])), { required: true });
  /** @type {Inputs} */
  const inputs = {
    ...(!entry && {
      subject: [t("User"), subjects],
      resources: [t("Resources"), el("input", { required: true, placeholder: "Topic:Orders, Group:billing-*" })],
    }),
    actions: [t("Actions, from {}", ACTIONS), el("input", { required: true, value: entry?.actions.join(", ") ?? "" })],
    decision: [t("Decision"), select(Object.entries(DECISIONS), entry?.decision)],
    sourceIp: [
      t("Only from these addresses or ranges; empty for any"),
      el("input", { value: entry?.sourceIps?.join(", ") ?? "" }),
    ],
  };
  const title = entry ? t("Edit {}", `${nameOf(entry.subject)} · ${entry.resource}`) : t("Add a policy");
  return showForm({ title, verb: t("Save"), inputs }, async (values) => {
    const fields = {
      subject: entry?.subject,
      resources: entry?.resource,
      policyType: entry?.policyType ?? "Custom",
      ...values,
    };
    const resources = fields.resources.match(/[^\s,;，；、]+/g) ?? [];
    const replaced = entriesFor(access, fields, resources).filter((other) => other !== entry);
    if (replaced.length && !(await confirmed(t("Replace these policies?"), t("Replace"), table(ENTRY, "", replaced))))
      return undefined;
    return savedOn(await change("save-policy", { ...fields, ...placeOf(access, entry) }));
  });
}

/** @type {(access: Access, entry: Row) => Promise<string | undefined>} */
function deletePolicy(access, entry) {
  const { subject, policyType, resource } = entry;
  const content = [ownWarning(nameOf(subject)), table(ENTRY, "", entriesFor(access, entry, [resource]))];
  const title = t("Delete this policy of {}?", nameOf(subject));
  return showForm({ title, verb: t("Delete"), content, isDangerous: true }, async () =>
    savedOn(await change("delete-policy", { subject, policyType, resource, ...placeOf(access, entry) })),
  );
}

/** @returns {Page} */
export function users() {
  const status = statusLine();
  let fill = () => {};
  const filter = searchBox(t("Filter by user or resource"), () => fill());
  /** @type {(action: () => Promise<string | undefined>) => () => Promise<void>} */
  const run = (action) => () => status.report(action).then(content.load);

  /** @param {Access} access */
  function draw(access) {
    /** @type {(edit: typeof deleteUser, remove: typeof deleteUser) => Column[]} */
    const lastColumns = (edit, remove) => [
      [
        t("Brokers"),
        "brokers",
        (names, row) =>
          isEverywhere(access, row)
            ? names.join(", ")
            : el("span", { className: "warn" }, t("only on {}", names.join(", "))),
      ],
      [
        "",
        "brokers",
        (_, row) =>
          actions(
            needing(
              "operate",
              rowButton(
                t("Edit"),
                run(() => edit(access, row)),
              ),
            ),
            needing(
              "operate",
              rowButton(
                t("Delete"),
                run(() => remove(access, row)),
              ),
            ),
          ),
      ],
    ];
    const people = table(
      [
        [t("User"), "username"],
        [t("Type"), "userType", (text) => TYPES[text] ?? text],
        [t("State"), "userStatus", (text) => marked(STATES[text] ?? text, text === "disable")],
        ...lastColumns(editUser, deleteUser),
      ],
      access.users.length ? t("Nothing matches.") : t("There are no users."),
      undefined,
      { hasSearch: false },
    );
    const policies = table(
      [[t("User"), "subject", nameOf], ...ENTRY, ...lastColumns(editPolicy, deletePolicy)],
      access.entries.length ? t("Nothing matches.") : t("There are no policies."),
      undefined,
      { hasSearch: false },
    );
    fill = () => {
      people.fill(access.users.filter((user) => matches(filter, user.username)));
      policies.fill(access.entries.filter((entry) => matches(filter, nameOf(entry.subject), entry.resource)));
    };
    fill();
    const open = access.brokers.filter((broker) => broker.disabledKey);
    const controls = actions(
      filter,
      needing(
        "operate",
        button(
          t("Create a user"),
          run(() => editUser(access)),
        ),
      ),
      needing(
        "operate",
        button(
          t("Add a policy"),
          run(() => editPolicy(access)),
        ),
      ),
    );
    const precedence = note(t("The most specific resource decides, and Deny wins a tie. Super users need no policy."));
    return [
      ...open.map(({ name, disabledKey }) =>
        finding(t("{} does not enforce these policies, because {} is off.", name, disabledKey), null),
      ),
      el("div", { className: "toolbar" }, controls, status),
      Object.assign(card(t("Users of {}", access.cluster), people), { id: "users" }),
      Object.assign(card(t("Policies"), precedence, policies), { id: "policies" }),
    ];
  }

  const content = panel("users", {}, draw);
  content.load();
  return { title: t("Users and policies"), nodes: [content] };
}
