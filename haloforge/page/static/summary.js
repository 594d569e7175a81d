// The parts that change once per cycle: the finding, the curves, tasks won and lost, and the comparison of two runs.
import { showChanges } from "changes";
import { makeChart, makeTimes } from "charts";
import { fill, findById, make } from "dom";

const TONES = { Better: "good", Worse: "bad" };
const keepTogether = (text) => text.replace(/ ([=<]) /, "\u00a0$1\u00a0");
const makeSentence = ({ word, reason }) => [
  make("b", { class: TONES[word] ?? "open" }, `${word}:`),
  ` ${keepTogether(reason)}`,
];
const nameSet = (name) => (name === "heldout" ? "Test tasks" : `Test set “${name}”`);
const BANDS = "Bands are 95% intervals.";

function makeCharts(summary) {
  function chart(title, curves, note, selected = summary.selected) {
    const named = Object.entries(curves).map(([name, curve]) => [name, curve, selected]);
    return makeChart(title, named, note, summary.shows_rewards);
  }
  // A cycle's training samples come from many models, so their figures are not those of the selected one.
  const marked = summary.selected && { ...summary.selected, isOnlyMarked: true };

  // A named validation set is among the held-out sets too, but its greedy curve there has only the ends of cycles.
  const namedSet = summary.held_out.find(({ name }) => name === summary.validation_set);
  const testSets = summary.held_out.filter((set) => set !== namedSet);
  const validation = { ...namedSet?.curves, greedy: summary.validation };

  return [
    ...testSets.map(({ name, curves }) => chart(nameSet(name), curves, summary.by_set[name] ?? BANDS)),
    chart("Validation tasks", validation, "They select the checkpoint, so its score is optimistic."),
    chart("Training samples", summary.training, "A gain on training tasks may not generalise.", marked),
  ];
}

export function showSummary(run) {
  const { finding, about, notes, times, settings } = run.summary;
  document.title = `${run.name}: ${finding.word.toLowerCase()} · haloforge`;
  fill(findById("name"), run.name);
  fill(findById("finding"), makeSentence(finding));
  fill(
    findById("about"),
    [about, ...notes].map((text) => make("p", {}, text)),
  );
  fill(findById("curves"), makeCharts(run.summary));
  fill(findById("times"), makeTimes(times));
  fill(findById("settings"), settings);
  findById("since-start").hidden = !finding.sides;
  return showChanges(findById("changes"), finding, run, run);
}

export function showComparison(run, other, finding) {
  const charts = run.summary.held_out.map(({ name, curves }) => {
    const others = other.summary.held_out.find((set) => set.name === name)?.curves;
    const pairCurves = (figure) => [
      [run.name, curves[figure], run.summary.selected],
      [other.name, others[figure], other.summary.selected],
    ];
    const chart = (figure) => makeChart(`${name}, ${figure}`, pairCurves(figure), BANDS, run.summary.shows_rewards);
    return others && Object.keys(curves).map(chart);
  });
  findById("comparison").hidden = false;
  fill(findById("compared"), makeSentence(finding));
  fill(findById("both-curves"), charts);
  return showChanges(findById("differences"), finding, other, run);
}
