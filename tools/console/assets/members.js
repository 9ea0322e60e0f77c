// What a page asks of one connected member of a group.
import { api, change } from "./api.js";
import { showForm } from "./dialogs.js";
import { t } from "./i18n.js";
import { download, el, note, select, suggestions } from "./parts.js";

/**
 * Saves a member's own report, whose fields depend on its client.
 * @type {(group: string, client: string) => Promise<string | undefined>}
 */
export function saveState(group, client) {
  const stacks = select([
    ["false", t("no")],
    ["true", t("yes")],
  ]);
  /** @type {import("./editors.js").Inputs} */
  const inputs = { stacks: [t("With the stacks of its threads"), stacks] };
  const content = [note(t("The member reports its settings, subscriptions and queues."))];
  return showForm({ title: t("State of {}", client), verb: t("Download"), content, inputs }, async (values) => {
    const { jstack, ...state } = await api("member", { ...values, group, client });
    download(`${group}-member.txt`, [JSON.stringify(state, null, 2), "\n", jstack ?? ""]);
    return t("The state of {} was saved.", client);
  });
}

/**
 * Has one member consume a message now.
 * @param {Fields} message Its topic, id and offset.
 */
export function deliver(message) {
  const [group, client] = [el("input", { required: true }), el("input", { required: true })];
  const known = suggestions(client, "known-members");
  /** @param {{ members: Row[] }} found */
  const suggest = ({ members }) => known.fill(members.map((row) => row.client));
  group.onchange = () => api("group", { name: group.value.trim() }).then(suggest, () => {});
  /** @type {import("./editors.js").Inputs} */
  const inputs = { group: [t("Group"), group], client: [t("Client"), client] };
  const content = [note(t("The member consumes the message once more. The group's offsets do not change.")), known];
  return showForm({ title: t("Deliver to one member"), verb: t("Deliver"), content, inputs }, async (values) => {
    const result = await change("deliver", { ...message, group: values.group.trim(), client: values.client.trim() });
    return t("The member answered {}.", [result.consumeResult, result.remark].filter(Boolean).join(": "));
  });
}
