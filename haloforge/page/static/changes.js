// The tasks that were won and lost between two models, each with both answers.
import { makeAnswer } from "answer";
import { fill, make } from "dom";

const MAX_PRINTED = 25;

async function makePairs(changes, { sides, won }, first, second) {
  const [tasks, before, after] = await Promise.all([
    second.readTexts(
      "tasks",
      changes.map((change) => change[0]),
    ),
    first.readTexts(
      "samples",
      changes.map((change) => change[1]),
    ),
    second.readTexts(
      "samples",
      changes.map((change) => change[2]),
    ),
  ]);
  const makeSide = (words, texts, beside, solved) =>
    make("div", {}, make("h4", {}, words), makeAnswer(texts, solved, { beside }));
  return changes.map((change, at) => {
    const isWon = won.includes(change);
    const both = [makeSide(sides[0], before[at], after[at], !isWon), makeSide(sides[1], after[at], before[at], isWon)];
    const title = make("h3", {}, `${isWon ? "Won" : "Lost"}: ${second.tasks[change[0]].id}`);
    return make(
      "div",
      {},
      title,
      make("p", { class: "prompt" }, tasks[at].prompt),
      make("div", { class: "pair" }, both),
    );
  });
}

/** Shows a finding's tasks in `box`. Its two sides belong to the runs `first` and `second`. */
export async function showChanges(box, finding, first, second) {
  const { won, lost, sides } = finding;
  const shown = JSON.stringify([finding, first.at, first.reading, second.at, second.reading]);
  if (box.shown === shown) return;
  box.shown = shown;
  const all = [...lost, ...won];
  if (!all.length) return fill(box, sides && make("p", { class: "soft" }, "No task was won, and none was lost."));

  if (!box.querySelector("select")) {
    const list = make("div", {}, make("h3"), make("select", { size: 12, "aria-label": "Tasks won and lost" }));
    const views = ["only-screen", "only-print"].map((name) => make("div", { class: name }));
    fill(box, make("div", { class: "card changes" }, list, views));
  }
  const [
    {
      children: [title, list],
    },
    screen,
    paper,
  ] = box.firstChild.children;
  const findChange = (value) => all.find(([task]) => String(task) === value);
  const makeOption = ([task]) => make("option", { value: task }, second.tasks[task].id);
  const makeGroup = (label, changes) => changes.length > 0 && make("optgroup", { label }, changes.map(makeOption));
  const [chosen] = findChange(list.value) ?? all[0];
  fill(title, `${won.length} won, ${lost.length} lost`);
  fill(list, makeGroup("Lost", lost), makeGroup("Won", won));
  list.value = chosen;
  list.onchange = async () => {
    const { value } = list;
    const pair = await makePairs([findChange(value)], finding, first, second);
    if (list.value === value && box.shown === shown) fill(screen, pair);
  };
  await list.onchange();

  // The browser does not wait for asynchronous work before printing, so build the print view now.
  const printed = [lost, won].flatMap((changes) => changes.slice(0, MAX_PRINTED));
  const pairs = await makePairs(printed, finding, first, second);
  const rest = all.length - printed.length;
  if (box.shown === shown) fill(paper, pairs, rest > 0 && make("p", {}, `${rest} more are shown on the screen only.`));
}
