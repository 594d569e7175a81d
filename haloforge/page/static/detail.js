// The chosen cell: its prompt, its samples, one of them with its verdict, and the tests.
import { makeAnswer, makeTests, makeUnfetched, pickTone } from "answer";
import { fill, findById, make, moveFocus, nameCycle } from "dom";

export const detail = findById("detail");
let turn = 0;
let shownSample;

function makeChip(sample, isChosen) {
  const attributes = {
    class: pickTone(sample.solved),
    title: sample.status,
    tabindex: isChosen ? 0 : -1,
    "aria-pressed": isChosen,
    "data-key": sample.number,
  };
  const marks = { good: "✓", bad: "✗", open: "?" };
  const mark = Number.isFinite(sample.reward) ? `(${+sample.reward.toPrecision(3)})` : marks[attributes.class];
  const name = sample.temperature || sample.fewShot ? sample.name : sample.name.replace(/^\d+/, "greedy");
  return make("button", attributes, `${mark} ${name}`);
}

const listFacts = ({ language, temperature, fewShot, cutOff, hasFailedCall }) => [
  language,
  `temperature ${temperature}`,
  fewShot && "with few-shot context",
  cutOff && "cut off at the token limit",
  hasFailedCall && "a tool call failed",
];

export async function showDetail(run, { task, cycle, name }, unsorted) {
  const mine = ++turn;
  if (!task)
    return fill(detail, make("p", { class: "soft" }, run.samples.length ? "No sample matches." : "No samples yet."));
  const samples = unsorted.toSorted((a, b) => a.name.length - b.name.length || (a.name < b.name ? -1 : 1));
  const sample = samples.find((one) => one.name === name) ?? samples[0];
  const [[about], [texts]] = await Promise.all([
    run.readTexts("tasks", [task.number]),
    run.readTexts("samples", sample ? [sample.number] : []),
  ]);
  if (mine !== turn) return;
  const place = make("span", { class: "soft" }, `${task.group} · ${nameCycle(cycle)}`);
  fill(
    detail,
    make("div", { class: "spread" }, make("h3", {}, task.id), place),
    make("p", { class: "prompt" }, about?.prompt),
    make(
      "div",
      { class: "chips", onkeydown: moveFocus },
      samples.map((one) => makeChip(one, one === sample)),
    ),
    !sample && make("p", { class: "soft" }, "No samples here."),
    sample && (texts ? makeAnswer(texts, sample.solved, { facts: listFacts(sample) }) : makeUnfetched(run)),
    about && makeTests(task, about),
  );
  if (sample !== shownSample) detail.scrollTop = 0;
  shownSample = sample;
}
