// The pages that follow the cluster. Each returns its nodes, and may name a call whose result `update` gets every few seconds.
import { card, chart, count, differences, el, flagged, href, link, note, numeric, rate, span, sum, table, tiles, time } from "./parts.js";

const TOPIC = ["Topic", "topic", link("topic")];
const GROUP = ["Group", "group", link("group")];
const OLDEST = ["Oldest waiting", "oldestMs", numeric((ms, row) => (row.lag > 0 ? span(ms) : "–"))];
const LAG = [["Lag", "lag", flagged], ["In flight", "inFlight", count], OLDEST];
const OUT = [["Delivered", "outTotal", count], ["Out/s", "outRate", rate]];
const MEMBERS = ["Members", "members", count];
const percent = numeric((value) => el("span", { className: value >= 75 ? "warn" : "" }, `${value.toFixed(0)} %`));
const state = (text) => el("span", { className: text === "ready" ? "good" : "bad" }, text);

export function overview() {
  const [figures, load, rates] = [el("div", { className: "tiles" }), chart(["Sent", "Delivered"]), differences()];
  const brokers = table(
    [
      ["Cluster", "cluster"], ["Broker", "broker"], ["Id", "id", count], ["Role", "role"], ["Address", "address"], ["State", "state", state],
      ["In/s", "inRate", rate], ["Out/s", "outRate", rate], ["Disk", "diskPercent", percent], ["Slaves", "slaves", count],
      ["Slave lag, bytes", "slaveLagBytes", count], ["Started", "startTime", time],
    ],
    "No broker is registered.",
  );
  const lags = table([GROUP, TOPIC, ...LAG, ["Out/s", "outRate", rate], MEMBERS], "No group is behind.");
  const update = (data) => {
    const ready = data.brokers.filter((broker) => broker.state === "ready").length;
    figures.replaceChildren(
      ...tiles([
        ["Messages in per second, last minute", rate(sum(data.brokers, "inRate"))],
        ["Messages out per second, last minute", rate(sum(data.brokers, "outRate"))],
        ["Lag of all groups", count(data.lag)],
        ["Brokers ready", `${ready} of ${data.brokers.length}`],
      ]),
    );
    load.push(...(rates([data.inTotal, data.outTotal]) ?? [sum(data.brokers, "inRate"), sum(data.brokers, "outRate")]));
    brokers.fill(data.brokers);
    lags.fill(data.lags);
  };
  return { title: "Cluster", nodes: [figures, card("Messages per second", load), card("Brokers", brokers), card("Largest lags", lags)], call: "overview", update };
}

function list(title, call, key, columns, isSystem) {
  const rows = table(columns, `No ${key} matches.`);
  const filter = el("input", { type: "search", placeholder: "Filter by name", ariaLabel: "Filter by name" });
  const system = el("input", { type: "checkbox" });
  let all = [];
  const update = (fresh) => {
    all = fresh;
    rows.fill(all.filter((row) => (system.checked || !isSystem(row)) && row[key].toLowerCase().includes(filter.value.trim().toLowerCase())));
  };
  filter.oninput = system.onchange = () => update(all);
  const controls = el("div", { className: "actions" }, filter, el("label", { className: "check" }, system, `Show system ${call}`));
  return { title, nodes: [card(null, controls, rows)], call, update };
}

export function topics() {
  const columns = [TOPIC, ["Queues", "queues", count], ["Stored", "stored", count], ["Sent", "inTotal", count], ["In/s", "inRate", rate], ...OUT, LAG[0]];
  return list("Topics", "topics", "topic", columns, (row) => row.system || /^%(RETRY|DLQ)%/.test(row.topic));
}

export function groups() {
  const dead = numeric((value, row) => (value > 0 ? el("a", { href: href("dead-letters", { group: row.group }) }, count(value)) : "0"));
  return list("Groups", "groups", "group", [GROUP, MEMBERS, ["Mode", "mode"], LAG[0], OLDEST, ...OUT, ["Dead letters", "deadLetters", dead]], (row) => row.system);
}

// Brokers have steps of their own, so each is sampled at the steps of the first.
function past(brokers, window) {
  const all = brokers.map((broker) => broker.history[window] ?? []).sort((a, b) => b.length - a.length);
  return (all[0] ?? []).map(([ms]) => [ms, all.reduce((total, steps) => total + (steps.findLast((step) => step[0] <= ms)?.[1] ?? 0), 0)]);
}

export function topic({ name }) {
  const [figures, live, history, rates] = [el("div", { className: "tiles" }), chart(["Sent", "Delivered"]), chart(["Sent"]), differences()];
  const window = el("select", { ariaLabel: "Period" }, ["Live", "Last minute", "Last hour", "Last day"].map((text) => el("option", {}, text)));
  const readers = table([GROUP, ...LAG, ...OUT, MEMBERS], "No group consumes this topic.");
  const permission = (perm) => ["none", "write", "read", "read, write"][(perm >> 1) & 3];
  const brokers = table([["Broker", "broker"], ["Permission", "perm", permission], ["Queues", "queues", count], ["Stored", "stored", count], ["In/s", "inRate", rate]], "");
  let last = [];
  window.onchange = () => {
    [live.hidden, history.hidden] = [window.selectedIndex > 0, window.selectedIndex === 0];
    history.set(past(last, window.selectedIndex - 1));
  };
  const update = ({ total, groups: rows, brokers: parts }) => {
    figures.replaceChildren(
      ...tiles([["Messages in per second, last minute", rate(total.inRate)], ["Sent since the start", count(total.inTotal)], ["Stored", count(total.stored)], ["Lag of all groups", count(total.lag ?? 0)]]),
    );
    live.push(...(rates([total.inTotal, total.outTotal]) ?? [total.inRate, total.outRate]));
    last = parts;
    window.onchange();
    readers.fill(rows);
    brokers.fill(parts);
  };
  const controls = el("div", { className: "actions" }, el("h2", {}, "Messages per second"), el("a", { href: href("messages", { topic: name }) }, "Newest messages"), window);
  return { title: name, section: "topics", nodes: [figures, card(null, controls, live, history), card("Groups", readers), card("Brokers", brokers)], call: "topic", update };
}

export function group({ name }) {
  const [figures, findings, lag] = [el("div", { className: "tiles" }), el("div", { id: "findings" }), chart(["Lag"])];
  const queues = table(
    [
      TOPIC, ["Broker", "broker"], ["Queue", "queue", count], ["End", "end", count], ["Committed", "committed", count], ...LAG,
      ["Last pull", "lastPullMs", numeric((ms) => `${span(ms)} ago`)], ["Pulled by", "pulledBy"], ["Locked by", "lockedBy"],
    ],
    "The group has no offsets.",
  );
  const members = table([["Client", "client"], ["Address", "address"], ["Language", "language"], ["Subscribes to", "subscribes"]], "No member is connected.");
  const update = (data) => {
    const behind = sum(data.topics, "lag");
    const oldest = Math.max(0, ...data.topics.map((row) => row.oldestMs ?? 0));
    figures.replaceChildren(
      ...tiles([["Lag", count(behind)], ["Oldest waiting", oldest ? span(oldest) : "–"], ["Messages out per second, last minute", rate(sum(data.topics, "outRate"))], ["Members", count(data.members.length)]]),
    );
    const found = data.findings.map(({ cause, remedy }) => el("div", { className: "finding" }, el("b", {}, cause), el("div", {}, remedy)));
    findings.replaceChildren(...(found.length ? found : [note(behind ? "No fault was found: its queues are being pulled." : "It is not behind.")]));
    lag.push(behind);
    queues.fill(data.queues);
    members.fill(data.members);
  };
  return { title: name, section: "groups", nodes: [figures, card("Why is this group behind?", findings), card("Lag", lag), card("Queues", queues), card("Members", members)], call: "group", update };
}

const STAGES = {
  send: "The whole send, in the last minute",
  gather: "Reading the rest of the socket's data",
  toWriter: "Passing to the writer's core",
  wait: "Waiting for the write before",
  write: "Writing to the disk",
  sync: "Syncing, with SYNC_FLUSH",
  back: "Passing back to the connection's core",
  answer: "Writing the responses",
  dispatch: "Adding to the queues",
  wake: "Waking held pulls",
};

export function latency() {
  const [all, loads] = [el("div", { className: "stack" }), new Map()];
  const micros = numeric((value) => (value < 1000 ? `${value.toFixed(0)} µs` : `${(value / 1000).toFixed(1)} ms`));
  const bar = (value) => el("meter", { value });
  const columns = [["Stage", "stage"], ["Count", "count", count], ["p50", 0, micros], ["p99", 1, micros], ["p99.9", 2, micros], ["Max", 3, micros], ["p99, compared", "share", bar]];
  const ofNode = (node) => {
    const measured = node.latencies.filter((row) => row.count > 0);
    const largest = Math.max(1, ...measured.map((row) => row.micros[1]));
    const stages = measured.map((row) => ({ ...row.micros, count: row.count, stage: STAGES[row.name.replace(/^\d-/, "")] ?? row.name, share: row.micros[1] / largest }));
    if (!loads.has(node.address)) loads.set(node.address, differences());
    const busy = loads.get(node.address)(node.cores.map((core) => core.cpuSeconds));
    const cores = node.cores.map((core, id) => ({ ...core, name: core.isWriter ? `${id}, the writer` : id, load: busy?.[id] ?? 0, percent: busy && busy[id] * 100 }));
    return card(
      `${node.name} at ${node.address}`,
      table(columns, node.unready ?? (node.nowTime ? "Nothing was sent yet." : "Only UringMQ brokers report their latency."), stages),
      ...(cores.length === 0 ? [] : [el("h3", {}, "Cores"), table([["Shard", "name"], ["Connections", "connections", count], ["Load", "percent", percent], ["", "load", bar]], "", cores)]),
    );
  };
  const update = (nodes) => all.replaceChildren(...nodes.map(ofNode));
  return { title: "Latency", nodes: [note("Stages count batches of messages since the broker's start."), all], call: "latency", update };
}
