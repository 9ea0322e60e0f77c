// The pages about the brokers, and the columns that other pages share with them.
import { rateCard } from "./chart.js";
import { count, flagged, numeric, rate, span, time } from "./format.js";
import { fromBroker, t } from "./i18n.js";
import { actions, card, el, finding, href, link, matches, note, searchBox, sum, tiles } from "./parts.js";
import { table } from "./table.js";

/** @satisfies {Record<string, Column>} */
export const COLUMN = {
  topic: [t("Topic"), "topic", link("topic")],
  group: [t("Group"), "group", link("group")],
  broker: [t("Broker"), "broker"],
  lag: [t("Lag"), "lag", flagged],
  inFlight: [t("In flight"), "inFlight", count],
  oldest: [t("Oldest waiting"), "oldestMs", numeric((ms, row) => (row.lag > 0 ? span(ms) : "–"))],
  inRate: [t("In/s"), "inRate", rate],
  outRate: [t("Out/s"), "outRate", rate],
  delivered: [t("Delivered"), "outTotal", count],
  failed: [t("Failed"), "failedTotal", flagged],
  members: [t("Members"), "members", count],
  deadLetters: [
    t("Dead letters, not redriven"),
    "notRedriven",
    numeric((value, { group, deadLetters }) =>
      deadLetters > 0 ? el("a", { href: href("dead-letters", { group }) }, count(value)) : "0",
    ),
  ],
};
export const LAG = [COLUMN.lag, COLUMN.inFlight, COLUMN.oldest];

export const periodsNote = () =>
  note(
    t(
      "Rates cover the last minute, or the time since the first message. Totals count from each master's start, or from when it took that role.",
    ),
  );

const percent = numeric((value) => el("span", { className: value >= 75 ? "warn" : "" }, `${value.toFixed(0)} %`));

/** @param {Row} check */
const findingOf = (check) =>
  finding(`${fromBroker(check.subject)}: ${fromBroker(check.finding)}`, check.remedy, check.state === "fail");

/**
 * A host that is down fails many checks, so they share one box.
 * @param {Row[]} checks
 * @param {Set<string>} unfolded The hosts whose box the user has opened.
 */
function boxesOf(checks, unfolded) {
  const byHost = Map.groupBy(checks, (check) => (check.state === "fail" && check.host) || check);
  return [...byHost.values()].map(([first, ...others]) => {
    const box = findingOf(first);
    if (others.length === 0) return box;
    const summary = el("summary", {}, t("More about {}: {}", first.host, others.length));
    const more = el("details", { open: unfolded.has(first.host) }, summary, others.map(findingOf));
    more.ontoggle = () => (more.open ? unfolded.add(first.host) : unfolded.delete(first.host));
    box.append(more);
    return box;
  });
}

/** @returns {Page} */
export function overview() {
  const [checks, figures] = [el("div", { id: "checks" }), el("div", { className: "tiles" })];
  const [load, unfolded] = [rateCard([t("Sent"), t("Delivered")], {}), new Set()];
  const brokers = table(
    [
      [t("Cluster"), "cluster"],
      COLUMN.broker,
      [t("Id"), "id", count],
      [t("Role"), "role"],
      [t("Address"), "address"],
      [t("State"), "state", (text) => el("span", { className: text === "ready" ? "good" : "bad" }, fromBroker(text))],
      COLUMN.inRate,
      COLUMN.outRate,
      [t("Disk"), "diskPercent", percent],
      [t("Slaves"), "slaves", count],
      [t("Slave lag, bytes"), "slaveLagBytes", count],
      [t("Started"), "startTime", time],
      ["", "address", (address) => el("a", { href: href("broker", { address }) }, t("Settings"))],
    ],
    t("No broker is registered."),
  );
  const lags = table(
    [COLUMN.group, COLUMN.topic, ...LAG, COLUMN.outRate, COLUMN.members],
    t("No group is behind."),
    undefined,
    { limit: 10 },
  );
  const unattended = table([COLUMN.group, COLUMN.members, COLUMN.lag, COLUMN.deadLetters], "");
  const unattendedCard = Object.assign(card(t("Groups with dead letters or without members"), unattended), {
    id: "unattended",
    hidden: true,
  });
  const brokerCard = card(t("Brokers"), brokers);
  const clusterWide = [checks, load, brokerCard];
  /** @param {{ brokers: Row[], checks: Row[], lags: Row[], unattended: Row[], lag: number, restricted?: boolean }} data */
  const update = (data) => {
    lags.fill(data.lags);
    unattended.fill(data.unattended);
    unattendedCard.hidden = data.unattended.length === 0;
    clusterWide.forEach((node) => (node.hidden = Boolean(data.restricted)));
    if (data.restricted) return figures.replaceChildren(...tiles([[t("Lag"), count(data.lag)]]));
    const found = boxesOf(data.checks, unfolded);
    checks.replaceChildren(...(found.length ? found : [el("p", { className: "good" }, t("All checks pass."))]));
    const ready = data.brokers.filter((broker) => broker.state === "ready").length;
    const masters = data.brokers.filter((row) => row.id === 0 && row.inRate !== null).map((row) => row.broker);
    const lacksMaster = data.brokers.some((row) => !masters.includes(row.broker));
    const total = (/** @type {string} */ figure) => (lacksMaster ? `≥ ${figure}` : figure);
    figures.replaceChildren(
      ...tiles([
        [t("Brokers ready"), t("{} of {}", ready, data.brokers.length), ready < data.brokers.length],
        [t("Messages in per second, over up to a minute"), total(rate(sum(data.brokers, "inRate")))],
        [t("Messages out per second, over up to a minute"), total(rate(sum(data.brokers, "outRate")))],
        [t("Lag of all groups"), total(count(data.lag))],
      ]),
    );
    brokers.fill(data.brokers);
  };
  const nodes = [checks, figures, load, brokerCard, card(t("Largest lags"), lags), unattendedCard];
  return { title: t("Cluster"), nodes, call: "overview", update };
}

/**
 * A page that lists topics or groups.
 * @param {{ title: string, call: string, key: string, columns: Column[], isSystem: (row: Row) => boolean, create: HTMLElement }} list
 * @returns {Page}
 */
export function listPage({ title, call, key, columns, isSystem, create }) {
  const rows = table(columns, t("Nothing matches."), undefined, { hasSearch: false });
  const filter = searchBox(t("Filter by name"), () => update(all));
  const system = el("input", { type: "checkbox" });
  /** @type {Row[]} */
  let all = [];
  /** @param {Row[]} fresh */
  const update = (fresh) => {
    rows.fill((all = fresh).filter((row) => (system.checked || !isSystem(row)) && matches(filter, row[key])));
  };
  system.onchange = () => update(all);
  const controls = actions(filter, el("label", { className: "check" }, system, t("Include system entries")), create);
  return { title, nodes: [card(null, controls, rows), periodsNote()], call, update, create };
}

/** @type {Fields} */
const STAGES = {
  send: t("The whole send, in the last minute"),
  gather: t("Reading the rest of the socket's data"),
  toWriter: t("Passing to the writer's core"),
  wait: t("Waiting for the previous write"),
  write: t("Writing to the disk"),
  sync: t("Syncing, with SYNC_FLUSH"),
  replicate: t("Waiting for the slaves"),
  back: t("Passing back to the connection's core"),
  answer: t("Writing the responses"),
  dispatch: t("Adding to the queues"),
  wake: t("Waking long-polling pulls"),
};
const micros = numeric((value) => (value < 1000 ? `${value.toFixed(0)} µs` : `${(value / 1000).toFixed(1)} ms`));
/** @type {Show} */
const bar = (value) => el("meter", { value });

/** @param {Row} node */
function stagesOf(node) {
  /** @type {Row[]} */
  const measured = node.latencies.filter((/** @type {Row} */ row) => row.count > 0);
  const largest = Math.max(1, ...measured.map((row) => row.micros[1]));
  return table(
    [
      [t("Stage"), "stage"],
      [t("Count"), "count", count],
      ["p50", "0", micros],
      ["p99", "1", micros],
      ["p99.9", "2", micros],
      [t("Max"), "3", micros],
      [t("p99, relative"), "share", bar],
    ],
    node.unready
      ? fromBroker(node.unready)
      : node.nowTime
        ? t("Nothing was sent yet.")
        : t("Only UringMQ brokers report their latency."),
    measured.map((row) => ({
      ...row.micros,
      count: row.count,
      stage: STAGES[row.name.replace(/^\w+-/, "")] ?? row.name,
      share: row.micros[1] / largest,
    })),
    { hasSearch: false },
  );
}

/**
 * @param {Row[]} cores
 * @param {number[] | null} busy Each core's share of the time since the last refresh.
 */
function coresOf(cores, busy) {
  return table(
    [
      [t("Shard"), "name"],
      [t("Connections"), "connections", count],
      [t("Load"), "percent", percent],
      ["", "load", bar],
    ],
    "",
    cores.map((core, id) => ({
      ...core,
      name: core.isWriter ? t("{}, the writer", id) : id,
      load: busy?.[id] ?? 0,
      percent: busy && busy[id] * 100,
    })),
    { hasSearch: false },
  );
}

/** Turns totals into rates. The first call, and one after a restart, returns null. */
function differences() {
  /** @type {{ totals: number[], now: number } | null} */
  let last = null;
  return (/** @type {number[]} */ totals) => {
    const [before, now] = [last, performance.now()];
    last = { totals, now };
    const rates = before && totals.map((total, index) => ((total - before.totals[index]) * 1000) / (now - before.now));
    return rates?.every((value) => value >= 0) ? rates : null;
  };
}

/** @returns {Page} */
export function latency() {
  const [all, loads] = [el("div", { className: "stack" }), new Map()];
  /** @param {Row} node */
  const ofNode = (node) => {
    if (!loads.has(node.address)) loads.set(node.address, differences());
    const busy = loads.get(node.address)(node.cores.map((/** @type {Row} */ core) => core.cpuSeconds));
    return card(
      t("{} at {}", node.name, node.address),
      stagesOf(node),
      node.cores.length > 0 && [el("h3", {}, t("Cores")), coresOf(node.cores, busy)],
    );
  };
  const nodes = [note(t("Stages count batches of messages since the broker's start.")), all];
  return {
    title: t("Latency"),
    nodes,
    call: "latency",
    update: (brokers) => all.replaceChildren(...brokers.map(ofNode)),
  };
}
