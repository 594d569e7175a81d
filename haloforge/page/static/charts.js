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

/** The point that the legend shows gets a larger dot. */
function drawCurve(curve, restingPoint, series, placeCycle, axis) {
  const colour = pickColour(series);
  const { points } = curve;
  const trace = (field) => curve.line.map((point) => `${placeCycle(point[0])},${100 - 100 * axis.place(point[field])}`);
  const band = makeSvg("polygon", { points: [...trace(2), ...trace(3).reverse()].join(" "), fill: colour });
  const line = makeSvg("polyline", { points: trace(1).join(" "), stroke: colour });
  const dots = (points.length > MAX_DOTS ? [restingPoint] : points).map((point) => {
    const place = { cx: `${placeCycle(point[0])}%`, cy: `${100 - 100 * axis.place(point[1])}%` };
    return makeSvg("circle", { ...place, r: point === restingPoint ? 5.5 : 3.5, fill: colour });
  });
  return [makeStretched(band, line), ...dots];
}

function drawSelection(selected, placeCycle) {
  const x = `${placeCycle(selected.position)}%`;
  const title = makeSvg("title", {}, `the selected model, ${selected.moment}`);
  return makeSvg("line", { class: "selected", x1: x, x2: x, y2: "100%" }, title);
}

const findPoint = ({ points }, cycle) => points.find((point) => point[0] === cycle);

/** Which of a curve's points the legend shows: that of the selected model, or else the last. */
function findRestingPoint(curve, selected) {
  const point = selected && findPoint(curve, selected.position);
  if (point && !selected.isOnlyMarked) return { point, label: `selected, ${selected.moment}` };
  const shown = point || curve.points.at(-1);
  return { point: shown, label: nameCycle(shown[0]) };
}

/** A card with curves, each [name, curve, its run's selected checkpoint]. The legend follows the pointer. */
export function makeChart(title, named, note, showsRewards = false) {
  const curves = named.filter(([, curve]) => curve?.points.length);
  if (!curves.length) return null;
  const cycles = curves.flatMap(([, { points }]) => points.map(([cycle]) => cycle));
  const last = Math.max(1, ...cycles, ...curves.map(([, , selected]) => selected?.position ?? 0));
  const placeCycle = (cycle) => (100 * cycle) / last;
  const axis = showsRewards ? fitRewards(curves.flatMap(([, { points }]) => points)) : SHARES;
  const plot = makePlot(`${title}, by cycle`, last, placeCycle, axis.nameLevel);
  const resting = curves.map(([, curve, selected]) => findRestingPoint(curve, selected));
  const selections = new Set(curves.map(([, , selected]) => selected).filter(Boolean));
  const drawn = curves.map(([, curve], series) => drawCurve(curve, resting[series].point, series, placeCycle, axis));
  plot.append(...[...selections].map((selected) => drawSelection(selected, placeCycle)), ...drawn.reverse().flat());

  const [when, legend] = [make("div", { class: "when soft" }), make("div", { class: "legend soft" })];
  /** `figures` has a {point, label} for each curve. A label that all have stands once, above the legend. */
  function showFigures(figures) {
    const haveOneLabel = figures.every(({ label }) => label === figures[0].label);
    const keys = figures.map(({ point, label }, series) => {
      const [, share, low, high] = point ?? [];
      const rest = [high > low && ` (${axis.nameInterval(low, high)})`, !haveOneLabel && `, ${label}`];
      return makeKey(series, curves[series][0], point ? axis.name(share) : "–", rest);
    });
    fill(when, haveOneLabel && figures[0].label);
    fill(legend, keys);
  }
  plot.onpointermove = (event) => {
    const near = (last * event.offsetX) / plot.clientWidth;
    const cycle = cycles.reduce((a, b) => (Math.abs(a - near) <= Math.abs(b - near) ? a : b));
    showFigures(curves.map(([, curve]) => ({ point: findPoint(curve, cycle), label: nameCycle(cycle) })));
  };
  plot.onpointerleave = () => showFigures(resting);
  showFigures(resting);
  const head = make("div", { class: "spread" }, make("b", {}, title));
  const size = Math.max(...curves.map(([, curve]) => curve.window));
  const averaged = size > 1 && ` Lines are means of up to ${size} measurements.`;
  return make("div", { class: "card" }, head, when, legend, plot, make("p", { class: "soft" }, note, averaged));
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
