// Charts of the recent past. All their figures come from the brokers' own history, in steps.
import { api } from "./api.js";
import { rate, span, time } from "./format.js";
import { t } from "./i18n.js";
import { Forbidden, LoginNeeded } from "./login.js";
import { actions, card, el, messageOf, note, select, sleep } from "./parts.js";

/** @typedef {{ fromTime: number, toTime: number, values: number[] }} Step */

const REFRESH_MS = 5000;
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
    y: { range: (_, _min, max) => [0, Math.max(max * 1.15, 1)] },
  };
  /** @type {(plot: Row, ticks: number[], axis: number, space: number, step: number) => string[]} */
  const values = (_, ticks, _axis, _space, step) => ticks.map((tick) => clock(tick, step));
  /** @type {(plot: Row, value: number | null, series: number) => string} */
  const value = (plot, value, series) => {
    if (series === 0) return value ? clock(value, 1) : "–";
    const shown = plot.cursor.idx === null ? plot.data[series].at(-1) : value;
    return shown === undefined || shown === null ? "–" : rate(shown);
  };
  const series = names.map((label, index) => ({
    label,
    stroke: colours[index],
    fill: `${colours[index]}1c`,
    width: 2,
    points: { show: false },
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

/**
 * A step is a level line from its start to its end. A time that no step covers is a gap.
 * @type {(steps: Step[]) => [seconds: number, values: number[] | null][]}
 */
const pointsOf = (steps) =>
  steps.flatMap(({ fromTime, toTime, values }, index) => {
    /** @type {[number, number[] | null][]} */
    const points = [
      [fromTime / 1000, values],
      [(toTime - 0.5) / 1000, values],
    ];
    return steps[index + 1]?.fromTime > toTime ? [...points, [toTime / 1000, null]] : points;
  });

/** @param {Step[]} steps */
function captionOf(steps) {
  if (steps.length === 0) return t("No step is finished yet.");
  const longest = Math.max(...steps.map((step) => Math.round((step.toTime - step.fromTime) / 1000)));
  return t("Steps of {}, until {}.", span(longest * 1000), time(steps[steps.length - 1].toTime));
}

/**
 * Reads its steps again and again while it is on the page.
 * @param {string[]} names
 * @param {string} call
 * @param {() => Fields} fields
 */
export function chart(names, call, fields, colours = COLOURS) {
  const [canvas, caption] = [el("div"), note("")];
  const node = el("div", { className: "chart" }, canvas, caption);
  const plot = new uPlot(options(names, colours), [[], ...names.map(() => [])], canvas);
  const sizer = new ResizeObserver(() => {
    if (!node.isConnected) {
      sizer.disconnect();
      plot.destroy();
    } else if (node.clientWidth) {
      plot.setSize({ width: node.clientWidth, height: HEIGHT });
    }
  });
  sizer.observe(node);

  /** Returns whether to try again. */
  async function load() {
    const asked = fields();
    try {
      /** @type {Step[]} */
      const steps = await api(call, asked);
      if (asked.period !== fields().period) return true;
      const points = pointsOf(steps);
      const lines = names.map((_, line) => points.map(([, values]) => values?.[line] ?? null));
      plot.setData([points.map(([seconds]) => seconds), ...lines]);
      caption.textContent = captionOf(steps);
      return true;
    } catch (error) {
      caption.textContent = t("Could not be read: {}", messageOf(error));
      return !(error instanceof Forbidden || error instanceof LoginNeeded);
    }
  }

  async function follow() {
    do {
      if (!document.hidden && !(await load())) return;
      await sleep(REFRESH_MS);
    } while (node.isConnected);
  }

  follow();
  return Object.assign(node, { load, plot });
}

/**
 * The messages per second of the cluster, or of the topic or the group in `subject`.
 * @param {string[]} names
 * @param {Fields} subject
 */
export function rateCard(names, subject, colours = COLOURS) {
  const period = select([
    ["hour", t("Last hour")],
    ["minute", t("Last minute")],
    ["day", t("Last day")],
  ]);
  const rates = chart(names, "history", () => ({ ...subject, period: period.value }), colours);
  Object.assign(period, { ariaLabel: t("Period"), onchange: rates.load });
  return card(null, actions(el("h2", {}, t("Messages per second")), period), rates);
}
