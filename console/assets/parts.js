// What pages are built from. Text only ever becomes text nodes, so names, keys and bodies cannot turn into markup.

const ROWS_SHOWN = 200;
const CHART_POINTS = 300;
const COLOURS = ["#3b82f6", "#10b981"];

export function el(tag, properties = {}, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children.flat().filter((child) => child !== null && child !== undefined && child !== false));
  return node;
}

export const href = (page, fields) => `#/${page}?${new URLSearchParams(fields)}`;
export const link = (page) => (name) => el("a", { href: href(page, { name }) }, name);
export const note = (text) => el("p", { className: "muted" }, text);
export const card = (title, ...children) => el("section", { className: "card" }, title && el("h2", {}, title), ...children);
export const field = (label, input) => el("label", {}, label, input);
export const pairs = (rows) => el("dl", {}, rows.flatMap(([name, value]) => [el("dt", {}, name), el("dd", {}, value ?? "–")]));
export const tiles = (rows) => rows.map(([name, value]) => el("div", { className: "tile" }, el("span", {}, name), el("b", {}, value)));
export const sum = (rows, key) => rows.reduce((total, row) => total + (row[key] ?? 0), 0);

export const count = (value) => value.toLocaleString("en-US", { maximumFractionDigits: 0 });
export const rate = (value) => value.toLocaleString("en-US", { maximumFractionDigits: value < 100 ? 1 : 0 });
export const flagged = (value) => el("span", { className: value > 0 ? "warn" : "" }, count(value));
export const time = (ms) => (ms > 0 ? new Date(ms).toLocaleString("sv-SE") : "–");

export function span(ms) {
  const units = [[2 * 864e5, 864e5, "days"], [2 * 36e5, 36e5, "h"], [12e4, 6e4, "min"], [1e3, 1e3, "s"]];
  const [, size, unit] = units.find(([least]) => ms >= least) ?? [0, 1, "ms"];
  return `${Math.floor(ms / size)} ${unit}`;
}

// A column is [heading, key, show]. Without `show` it is text.
const NUMBERS = new Set([count, rate, flagged, span]);

export function numeric(show) {
  NUMBERS.add(show);
  return show;
}

// Returns a node whose `fill(rows)` keeps the order that the user has chosen.
export function table(columns, empty, rows) {
  const node = el("div", { className: "scroll" });
  let [all, order, shown] = [[], null, null];
  const align = (show) => (NUMBERS.has(show) ? "number" : "");
  const heading = ([title, key, show]) => {
    const onclick = () => {
      order = { key, sign: order?.key === key ? -order.sign : NUMBERS.has(show) ? -1 : 1 };
      draw();
    };
    const arrow = order?.key === key ? (order.sign > 0 ? " ↑" : " ↓") : "";
    return el("th", { className: align(show) }, title && el("button", { type: "button", onclick }, title + arrow));
  };
  const cell = (row, [, key, show]) => {
    const value = row[key] ?? "";
    return el("td", { className: align(show), title: typeof value === "string" ? value.slice(0, 500) : "" }, value === "" ? "–" : show ? show(value, row) : String(value));
  };
  function draw() {
    const by = (row) => row[order.key] ?? -1;
    const sorted = order ? [...all].sort((a, b) => order.sign * ((by(a) > by(b)) - (by(a) < by(b)))) : all;
    const body = sorted.slice(0, ROWS_SHOWN).map((row) => el("tr", {}, columns.map((column) => cell(row, column))));
    const whole = el("table", {}, el("thead", {}, el("tr", {}, columns.map(heading))), el("tbody", {}, body));
    node.replaceChildren(all.length ? whole : note(empty), all.length > ROWS_SHOWN ? note(`The first ${ROWS_SHOWN} of ${count(all.length)}.`) : "");
  }
  node.fill = (fresh) => {
    const text = JSON.stringify(fresh);
    const selection = getSelection();
    // Redrawing would take away what the user is selecting.
    if (text !== shown && (selection.isCollapsed || !node.contains(selection.anchorNode))) {
      [all, shown] = [fresh, text];
      draw();
    }
  };
  if (rows) node.fill(rows);
  return node;
}

// Returns a node with `set(points)` and `push(...values)`. A point is [ms, ...values].
export function chart(names) {
  const node = el("div");
  const style = getComputedStyle(document.documentElement);
  const [stroke, line] = ["--muted", "--line"].map((name) => style.getPropertyValue(name));
  const axis = { stroke, grid: { stroke: line, width: 1 }, ticks: { show: false } };
  const clock = (seconds, step) => time(seconds * 1000).slice(11, step < 60 ? 19 : 16);
  const options = {
    width: 600,
    height: 190,
    cursor: { drag: { x: false } },
    scales: { x: { range: (_, min, max) => [Math.min(min, max - 30), max] }, y: { range: (_, _min, max) => [0, Math.max(max * 1.15, 1)] } },
    axes: [{ ...axis, space: 90, size: 30, values: (_, ticks, _axis, _space, step) => ticks.map((tick) => clock(tick, step)) }, { ...axis, size: 70 }],
    series: [
      { value: (_, seconds) => (seconds ? clock(seconds, 1) : "–") },
      ...names.map((label, index) => ({
        label,
        stroke: COLOURS[index],
        fill: `${COLOURS[index]}1c`,
        width: 2,
        points: { show: (plot) => plot.data[0].length < 3 },
        value: (plot, value, series) => rate(value ?? plot.data[series].at(-1) ?? 0),
      })),
    ],
  };
  const plot = new uPlot(options, [[], ...names.map(() => [])], node);
  let points = [];
  const sizer = new ResizeObserver(() => {
    if (!node.isConnected) {
      sizer.disconnect();
      plot.destroy();
    } else if (node.clientWidth) {
      plot.setSize({ width: node.clientWidth, height: options.height });
    }
  });
  sizer.observe(node);
  node.set = (fresh) => {
    points = fresh.slice(-CHART_POINTS);
    plot.setData([points.map((point) => point[0] / 1000), ...names.map((_, index) => points.map((point) => point[index + 1]))]);
  };
  node.push = (...values) => node.set([...points, [Date.now(), ...values]]);
  return node;
}

// Turns totals into rates. The first call, and one after a restart, returns null.
export function differences() {
  let last = null;
  return (totals) => {
    const [before, now] = [last, performance.now()];
    last = { totals, now };
    const rates = before && totals.map((total, index) => ((total - before.totals[index]) * 1000) / (now - before.now));
    return rates?.every((value) => value >= 0) ? rates : null;
  };
}
