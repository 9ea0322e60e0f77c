// The pages that read messages: lookup with traces, and dead letters. `api(call, fields, method)` is the broker's API.
import { card, count, el, field, flagged, href, link, note, pairs, table, time } from "./parts.js";

const PREVIEW_CHARS = 200;
// The ids of one producer differ only at their ends.
const ID_CHARS = 16;

function details(message, api) {
  const trace = el("div", {}, note("Loading…"));
  api("trace", { topic: message.topic, id: message.offsetId }).then(
    ({ groups, events }) =>
      trace.replaceChildren(
        el("h3", {}, "Groups"),
        table([["Group", "group", link("group")], ["State", "state"]], "No group has offsets on this queue.", groups),
        el("h3", {}, "Trace"),
        table(
          [["Time", "eventTime", time], ["Event", "event"], ["Group", "group"], ["Took, ms", "tookMs", count], ["Outcome", "outcome"]],
          "There is no trace. It needs traceTopicEnable=true on a broker, and enableMsgTrace in the clients.",
          events,
        ),
      ),
    (error) => trace.replaceChildren(note(error.message)),
  );
  const place = pairs([
    ["Id", message.id], ["Offset id", message.offsetId], ["Topic", link("topic")(message.topic)],
    ["Place", `${message.broker}, queue ${message.queue}, offset ${message.offset}`], ["Sent", `${time(message.bornTime)} from ${message.bornHost}`],
    ["Stored", time(message.storeTime)], ["Retries", count(message.reconsumeTimes)],
  ]);
  const body = message.body ?? message.bodyBase64;
  const shownBytes = message.body === undefined ? atob(body).length : new TextEncoder().encode(body).length;
  const about = `Body, ${count(message.bodyBytes)} bytes${message.body === undefined ? ", in Base64" : ""}${shownBytes < message.bodyBytes ? `; the first ${count(shownBytes)}` : ""}`;
  const part = (title, content) => el("div", {}, el("h3", {}, title), content);
  const columns = el("div", { className: "columns" }, part("Record", place), part("Properties", pairs(Object.entries(message.properties))));
  return card("Message", columns, part(about, el("pre", {}, body)), trace);
}

// The table of a call's messages, and below it the one that is open.
function results(api, call, fields, more) {
  const [node, open] = [el("div", { className: "stack" }, note("Loading…")), el("div", { id: "message" })];
  const show = (message) => open.replaceChildren(details(message, api));
  const opener = (id, message) => {
    const onclick = () => {
      show(message);
      open.scrollIntoView({ block: "nearest" });
    };
    return el("button", { type: "button", className: "link", onclick, title: id }, el("code", {}, id.length > ID_CHARS ? `…${id.slice(-ID_CHARS)}` : id));
  };
  const load = () =>
    api(call, fields).then(
      (found) => {
        const rows = found.map((message) => ({ ...message, preview: message.body?.slice(0, PREVIEW_CHARS) ?? "(binary)", firstTopic: message.properties.RETRY_TOPIC }));
        const title = found.length === 1 ? "1 message" : `${found.length} messages`;
        node.replaceChildren(card(title, table([["Id", "id", opener], ["Stored", "storeTime", time], ...more], "Nothing was found.", rows)), open);
        if (found.length === 1) show(found[0]);
      },
      (error) => node.replaceChildren(card(null, el("p", { className: "bad" }, error.message))),
    );
  load();
  return node;
}

export function messages(fields, api) {
  const local = (ms) => (ms ? time(Number(ms)).replace(" ", "T") : "");
  const inputs = {
    topic: el("input", { value: fields.topic ?? "", required: true }),
    key: el("input", { value: fields.key ?? "" }),
    id: el("input", { value: fields.id ?? "" }),
    from: el("input", { type: "datetime-local", step: 1, value: local(fields.from) }),
    to: el("input", { type: "datetime-local", step: 1, value: local(fields.to) }),
  };
  const labels = Object.fromEntries(Object.entries({ topic: "Topic", key: "Key", id: "Message id", from: "From", to: "To" }).map(([name, text]) => [name, field(text, inputs[name])]));
  const ways = { Newest: [], "By key": ["key"], "By id": ["id"], "By time": ["from", "to"] };
  const way = el("select", {}, Object.entries(ways).map(([text, names]) => el("option", { selected: names.some((name) => fields[name]) }, text)));
  way.onchange = () => {
    for (const name of Object.values(ways).flat()) labels[name].hidden = !ways[way.value].includes(name);
    for (const name of ["key", "id"]) inputs[name].required = !labels[name].hidden;
  };
  way.onchange();
  const names = el("datalist", { id: "topic-names" });
  inputs.topic.setAttribute("list", names.id);
  inputs.topic.addEventListener("focus", () => api("topics").then((all) => names.append(...all.filter((row) => !row.system).map((row) => el("option", { value: row.topic }))), () => {}), { once: true });
  const onsubmit = (event) => {
    event.preventDefault();
    const value = (name) => (inputs[name].type === "text" ? inputs[name].value.trim() : new Date(inputs[name].value).getTime() + (name === "to" ? 999 : 0));
    const target = href("messages", ["topic", ...ways[way.value]].filter((name) => inputs[name].value).map((name) => [name, value(name)]));
    if (location.hash === target) dispatchEvent(new Event("hashchange"));
    location.hash = target;
  };
  const form = el("form", { className: "actions", onsubmit }, labels.topic, names, field("Find", way), labels.key, labels.id, labels.from, labels.to, el("button", { className: "primary" }, "Search"));
  const found = fields.topic ? results(api, "messages", fields, [["Tag", "tags"], ["Keys", "keys"], ["Body", "preview"]]) : note("Choose a topic. A search shows up to 100 messages.");
  return { title: "Messages", nodes: [card(null, form), found] };
}

export function deadLetters({ group }, api) {
  if (!group) {
    const open = (name) => el("a", { href: href("dead-letters", { group: name }) }, name);
    const rows = table([["Group", "group", open], ["Dead letters", "deadLetters", flagged], ["Members", "members", count]], "No group has dead letters.");
    return { title: "Dead letters", nodes: [card(null, rows)], call: "groups", update: (all) => rows.fill(all.filter((row) => row.deadLetters > 0)) };
  }
  const to = el("select", {}, el("option", { value: "group" }, "This group only"), el("option", { value: "topic" }, "Its topic, for all groups"));
  const outcome = el("p", { role: "status" });
  const resend = (id, message) => {
    const button = el("button", { type: "button" }, "Resend");
    button.onclick = async () => {
      button.disabled = true;
      try {
        await api("resend", { group, id, to: to.value }, "POST");
        button.textContent = "Resent";
        Object.assign(outcome, { className: "good", textContent: `${message.id} was sent again.` });
      } catch (error) {
        button.disabled = false;
        Object.assign(outcome, { className: "bad", textContent: error.message });
      }
    };
    return button;
  };
  const controls = card(null, el("div", { className: "actions" }, field("Resend to", to), note("The newest 100 are shown. A dead letter stays here after a resend, until it expires.")), outcome);
  const columns = [["Topic", "firstTopic"], ["Keys", "keys"], ["Body", "preview"], ["", "offsetId", resend]];
  return { title: `Dead letters of ${group}`, nodes: [controls, results(api, "dead-letters", { group }, columns)] };
}
