// Charts of rates over time.
import { api } from "./api.js";
import { rate, time } from "./format.js";
import { t } from "./i18n.js";
import { el } from "./parts.js";

const KEPT_MS = 3600_000;
const HEIGHT = 190;
const COLOURS = ["#3b82f6", "#10b981"];

/** @type {(seconds: number, step: number) => string} */
const clock = (seconds, step) => time(seconds * 1000).slice(11, step < 60 ? 19 : 16);

/**
 * @param {string[]} names
 * @param {string[]} colours
 */
function options(names, colours) {
  const style = getComputedStyle(document.documentElement);
  const [stroke, line] = ["--muted", "--line"].map((name) => style.getPropertyValue(name));
  const axis = { stroke, grid: { stroke: line, width: 1 }, ticks: { show: false } };
  /** @type {Record<string, { range: (plot: Row, min: number, max: number) => number[] }>} */
  const scales = {
    // For a single point, uPlot proposes a range of years.
    x: {
      range: ({ data: [times] }, min, max) =>
        times.length === 1 ? [times[0] - 30, times[0]] : [Math.min(min, max - 30), max],
    },
    y: { range: (_, _min, max) => [0, Math.max(max * 1.15, 1)] },
  };
  /** @type {(plot: Row, ticks: number[], axis: number, space: number, step: number) => string[]} */
  const values = (_, ticks, _axis, _space, step) => ticks.map((tick) => clock(tick, step));
  /** @type {(plot: Row, value: number | null, series: number) => string} */
  const value = (plot, value, series) => {
    if (series === 0) return value ? clock(value, 1) : "–";
    const shown = value ?? plot.data[series].at(-1);
    return shown === undefined ? "–" : rate(shown);
  };
  const points = { show: (/** @type {Row} */ plot) => plot.data[0].length < 3 };
  const series = names.map((label, index) => ({
    label,
    stroke: colours[index],
    fill: `${colours[index]}1c`,
    width: 2,
    points,
    value,
  }));
  /** @type {(plot: Row, ticks: number[]) => string[]} */
  const compact = (_, ticks) =>
    ticks.map((tick) => tick.toLocaleString("en-US", { notation: "compact", maximumFractionDigits: 2 }));
  const axes = [
    { ...axis, space: 90, size: 30, values },
    { ...axis, size: 56, values: compact },
  ];
  return {
    width: 600,
    height: HEIGHT,
    cursor: { drag: { x: false } },
    scales,
    axes,
    series: [{ label: t("Time"), value }, ...series],
  };
}

/** @param {string[]} names */
export function chart(names, colours = COLOURS) {
  const node = el("div");
  const plot = new uPlot(options(names, colours), [[], ...names.map(() => [])], node);
  /** @type {Point[]} */
  let points = [];
  const sizer = new ResizeObserver(() => {
    if (!node.isConnected) {
      sizer.disconnect();
      plot.destroy();
    } else if (node.clientWidth) {
      plot.setSize({ width: node.clientWidth, height: HEIGHT });
    }
  });
  sizer.observe(node);

  /** @param {Point[]} fresh */
  function set(fresh) {
    points = fresh;
    plot.setData([
      points.map((point) => point[0] / 1000),
      ...names.map((_, index) => points.map((point) => point[index + 1])),
    ]);
  }

  /** @param {...number} values */
  const push = (...values) => set([...points.filter(([ms]) => ms > Date.now() - KEPT_MS), [Date.now(), ...values]]);

  /**
   * Puts the brokers' last hour before the points that were pushed. The page's own call reports any failure.
   * @param {Fields} fields
   */
  async function loadHour(fields, call = "history") {
    /** @type {Point[]} */
    const past = await api(call, fields).catch(() => []);
    set([...past.filter(([ms]) => ms < (points[0]?.[0] ?? Date.now())), ...points]);
    node.dataset.history = String(past.length);
  }

  return Object.assign(node, { set, push, loadHour });
}

/** Turns totals into rates. The first call, and one after a restart, returns null. */
export function differences() {
  /** @type {{ totals: number[], now: number } | null} */
  let last = null;
  return (/** @type {number[]} */ totals) => {
    const [before, now] = [last, performance.now()];
    last = { totals, now };
    const rates = before && totals.map((total, index) => ((total - before.totals[index]) * 1000) / (now - before.now));
    return rates?.every((value) => value >= 0) ? rates : null;
  };
}
