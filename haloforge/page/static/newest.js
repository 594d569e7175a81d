// The newest answers that match the filters, each with its verdict.
import { makeStatus } from "answer";
import { fill, findById, make, moveFocus, nameCycle } from "dom";

const SHOWN = 6;
export const newest = findById("newest");
newest.onkeydown = moveFocus;
let turn = 0;

function findNewest({ tasks, cycles, listSamples }) {
  const samples = cycles.slice(-SHOWN).flatMap((cycle) => tasks.flatMap((task) => listSamples(task, cycle)));
  // Within a cycle, the held-out answers are the newest.
  samples.sort((a, b) => b.cycle - a.cycle || b.task.heldOut - a.task.heldOut || b.number - a.number);
  return samples.slice(0, SHOWN);
}

const findReason = ({ details, error }) => error?.split("\n").find((line) => /error\b.*:/i.test(line)) ?? details;

export async function showNewest(run, view) {
  const mine = ++turn;
  const samples = findNewest(view);
  const texts = await run.readTexts(
    "samples",
    samples.map((sample) => sample.number),
  );
  if (mine !== turn || newest.matches(":focus-within")) return;
  const rows = samples.map((sample, at) =>
    make(
      "button",
      { "data-key": sample.number, tabindex: at ? -1 : 0 },
      makeStatus(sample.status, sample.solved),
      make("span", { class: "soft" }, nameCycle(sample.cycle)),
      make("span", { class: "one-line" }, sample.task.title),
      make("span", { class: "one-line soft" }, texts[at] && findReason(texts[at])),
    ),
  );
  fill(newest, rows);
}
