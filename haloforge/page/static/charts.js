// Charts of the curves and of the stages' durations. Positions are percentages, so text keeps its size at any width.
import { fill, make, makeSvg, nameCycle } from "dom";

const MAX_DOTS = 16;
const addUp = (values) => values.reduce((sum, value) => sum + value, 0);
const pickColour = (series) => `var(--series-${series})`;
const formatShare = (share) => `${Math.round(100 * share)}%`;

function formatSeconds(seconds) {
  if (seconds < 120) return `${+seconds.toFixed(seconds < 10 ? 1 : 0)} s`;
  return seconds < 6000 ? `${Math.round(seconds / 60)} min` : `${(seconds / 3600).toFixed(1)} h`;
}

function makeKey(series, name, value, rest) {
  const mark = make("i");
  mark.style.background = pickColour(series);
  return make("span", {}, mark, `${name} `, make("b", {}, value), rest);
}

function makePlot(label, lastCycle, placeCycle, nameLevel) {
  const levels = [0, 0.5, 1].map((level) => {
    const y = formatShare(1 - level);
    const text = makeSvg("text", { x: -8, y, dy: 4, "text-anchor": "end" }, nameLevel(level));
    return [makeSvg("line", { x2: "100%", y1: y, y2: y }), text];
  });
  const plot = makeSvg("svg", { class: "plot", role: "img", "aria-label": label }, levels);
  for (let cycle = 0; cycle <= lastCycle; cycle += Math.ceil(lastCycle / 6)) {
    const place = { x: `${placeCycle(cycle)}%`, y: "100%", dy: 20, "text-anchor": "middle" };
    plot.append(makeSvg("text", place, cycle || "start"));
  }
  return plot;
}

const makeStretched = (...shapes) => makeSvg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, shapes);

/** A vertical axis: `place` maps a value to the range 0 to 1, and the other functions format labels. */
const SHARES = {
  place: (share) => share,
  name: formatShare,
  nameLevel: formatShare,
  nameInterval: (low, high) => `${Math.round(100 * low)}–${formatShare(high)}`,
};

/** A reward may be any number, so its axis runs from the lowest to the highest that is drawn. */
function fitRewards(points) {
  const lowest = Math.min(...points.map((point) => point[2]));
  const span = Math.max(...points.map((point) => point[3])) - lowest || 1;
  // The labels get enough decimals to differ, however close the rewards are.
  const decimals = Math.min(20, Math.max(0, 1 - Math.floor(Math.log10(span))));
  const name = (reward) => `${+reward.toFixed(decimals + 1)}`;
  return {
    place: (reward) => (reward - lowest) / span,
    name,
    nameLevel: (level) => `${+(lowest + level * span).toFixed(decimals)}`,
    nameInterval: (low, high) => `${name(low)} to ${name(high)}`,
  };
}

function drawCurve(curve, series, placeCycle, axis) {
  const colour = pickColour(series);
  const { points } = curve;
  const trace = (field) => curve.line.map((point) => `${placeCycle(point[0])},${100 - 100 * axis.place(point[field])}`);
  const band = makeSvg("polygon", { points: [...trace(2), ...trace(3).reverse()].join(" "), fill: colour });
  const line = makeSvg("polyline", { points: trace(1).join(" "), stroke: colour });
  const dots = (points.length > MAX_DOTS ? points.slice(-1) : points).map(([cycle, share]) =>
    makeSvg("circle", { cx: `${placeCycle(cycle)}%`, cy: `${100 - 100 * axis.place(share)}%`, r: 3.5, fill: colour }),
  );
  return [makeStretched(band, line), ...dots];
}

/** A card with curves, each [name, curve]. The legend shows the last cycle's values, or those under the pointer. */
export function makeChart(title, named, note, showsRewards = false) {
  const curves = named.filter(([, curve]) => curve?.points.length);
  if (!curves.length) return null;
  const cycles = curves.flatMap(([, { points }]) => points.map(([cycle]) => cycle));
  const last = Math.max(1, ...cycles);
  const placeCycle = (cycle) => (100 * cycle) / last;
  const axis = showsRewards ? fitRewards(curves.flatMap(([, { points }]) => points)) : SHARES;
  const plot = makePlot(`${title}, by cycle`, last, placeCycle, axis.nameLevel);
  const drawn = curves.map(([, curve], series) => drawCurve(curve, series, placeCycle, axis));
  plot.append(...drawn.reverse().flat());

  const [when, legend] = [make("span", { class: "soft" }), make("div", { class: "legend soft" })];
  function showFigures(near) {
    const cycle = cycles.reduce((a, b) => (Math.abs(a - near) <= Math.abs(b - near) ? a : b));
    const keys = curves.map(([name, { points }], series) => {
      const [, share, low, high] = points.find((point) => point[0] === cycle) ?? [];
      const interval = high > low && ` (${axis.nameInterval(low, high)})`;
      return makeKey(series, name, share === undefined ? "–" : axis.name(share), interval);
    });
    fill(when, nameCycle(cycle));
    fill(legend, keys);
  }
  plot.onpointermove = (event) => showFigures((last * event.offsetX) / plot.clientWidth);
  plot.onpointerleave = () => showFigures(last);
  showFigures(last);
  const head = make("div", { class: "spread" }, make("b", {}, title), when);
  const size = Math.max(...curves.map(([, curve]) => curve.window));
  const averaged = size > 1 && ` Lines are means of up to ${size} measurements.`;
  return make("div", { class: "card" }, head, legend, plot, make("p", { class: "soft" }, note, averaged));
}

export function makeTimes({ stages, cycles }) {
  const most = Math.max(1, ...cycles.map(([, seconds]) => addUp(seconds)));
  const last = cycles.at(-1)?.[0] || 1;
  const placeCycle = (cycle) => (100 * (cycle + 0.5)) / (last + 1);
  const width = (last > 60 ? 100 : 60) / (last + 1);
  const bars = stages.map((_, stage) => {
    const outlines = cycles.map(([cycle, seconds]) => {
      const foot = 100 - (100 * addUp(seconds.slice(0, stage))) / most;
      return `M${placeCycle(cycle) - width / 2} ${foot}h${width}v${(-100 * seconds[stage]) / most}h${-width}z`;
    });
    return makeSvg("path", { d: outlines.join(""), fill: pickColour(stage) });
  });
  const plot = makePlot("Time of the stages, by cycle", last, placeCycle, (level) => formatSeconds(level * most));
  plot.append(makeStretched(bars));
  const keys = stages.map((name, at) => makeKey(at, name, formatSeconds(addUp(cycles.map(([, all]) => all[at])))));
  return [
    make("h3", {}, "Where the time went"),
    make("div", { class: "legend soft" }, keys),
    plot,
    make("p", { class: "soft" }, "Stages overlap, so a cycle takes less than their sum."),
  ];
}
