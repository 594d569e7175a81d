// The tasks that were won and lost between two models, each with both answers.
import { changeAddress, makeLink, readAddress } from "address";
import { makeAnswer, makeTests, makeUnfetched } from "answer";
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
    const [number, , , cycle, sample] = change;
    const task = second.tasks[number];
    const title = make("h3", {}, `${isWon ? "Won" : "Lost"}: ${task.id}`);
    const link = makeLink("Show in the grid", second, { chosen: task.id, heldOut: "on", cycle, sample });
    const head = make("div", { class: "spread" }, title, link);
    if (!(tasks[at] && before[at] && after[at])) return make("div", {}, head, makeUnfetched(second));
    const both = [makeSide(sides[0], before[at], after[at], !isWon), makeSide(sides[1], after[at], before[at], isWon)];
    return make(
      "div",
      {},
      head,
      make("p", { class: "prompt" }, tasks[at].prompt),
      make("div", { class: "pair" }, both),
      makeTests(task, tasks[at]),
    );
  });
}

/** Shows a finding's tasks in `box`. Its two sides belong to the runs `first` and `second`. */
export async function showChanges(box, finding, first, second) {
  const { won, lost, sides } = finding;
  const shown = JSON.stringify([finding, first.at, first.reading, second.at, second.reading]);
  if (box.shown === shown) return box.showChosen?.();
  box.showChosen = null;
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
  const getId = ([task]) => second.tasks[task].id;
  const makeOption = (change) => make("option", { value: getId(change) }, getId(change));
  const makeGroup = (label, changes) => changes.length > 0 && make("optgroup", { label }, changes.map(makeOption));
  fill(title, `${won.length} won, ${lost.length} lost`);
  fill(list, makeGroup("Lost", lost), makeGroup("Won", won));

  // The address holds the chosen task under the id of the box.
  box.showChosen = async () => {
    const wanted = readAddress()[box.id];
    const chosen = all.find((change) => getId(change) === wanted) ?? all[0];
    list.value = getId(chosen);
    const pair = await makePairs([chosen], finding, first, second);
    if (list.value === getId(chosen) && box.shown === shown) fill(screen, pair);
  };
  list.onchange = () => {
    changeAddress({ [box.id]: list.value }, true);
    box.showChosen();
  };
  await box.showChosen();

  // The browser does not wait for asynchronous work before printing, so build the print view now.
  const printed = [lost, won].flatMap((changes) => changes.slice(0, MAX_PRINTED));
  const pairs = await makePairs(printed, finding, first, second);
  const rest = all.length - printed.length;
  if (box.shown === shown) fill(paper, pairs, rest > 0 && make("p", {}, `${rest} more are shown on the screen only.`));
}
