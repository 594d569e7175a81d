// The grid of prompts by cycles. Only the page that contains the selected cell is drawn.
import { fill, findById, formatCount, make, nameCycle } from "dom";

export const TASKS_PER_PAGE = 20;
const [CELL_PX, CELL_WITH_TEXT_PX] = [25, 54];
export const grid = findById("grid");

const measureRoom = () => 0.66 * grid.clientWidth;
export const countCyclesPerPage = () => Math.max(4, Math.floor(measureRoom() / CELL_PX));

function pickStep(solved, decided) {
  if (!decided) return "none";
  return solved === decided ? 4 : Math.ceil((3 * solved) / decided);
}

/** A reward may be any number, so its colours run from the run's lowest reward to its highest. */
function pickRewardStep(reward, { lowest, highest }) {
  return highest > lowest ? Math.round((4 * (reward - lowest)) / (highest - lowest)) : 2;
}

function showScale({ lowest, highest }) {
  const hasRewards = highest >= lowest;
  const ends = hasRewards ? [`reward ${+lowest.toPrecision(4)}`, +highest.toPrecision(4)] : ["none", "all succeed"];
  fill(findById("scale").firstElementChild, ends[0]);
  fill(findById("scale").lastElementChild, ends[1]);
}

/** What a cell shows of its samples: a class for its colour, a short text, and the same in words. */
function summarise(samples, rewards) {
  const scored = samples.find((sample) => Number.isFinite(sample.reward));
  if (scored) {
    const mean = scored.task.meanRewards.get(scored.cycle);
    const look = `step-${pickRewardStep(mean, rewards)}`;
    return { look, text: `${+mean.toPrecision(2)}`, outcome: `mean reward ${+mean.toPrecision(4)}` };
  }

  const solved = samples.filter((sample) => sample.solved).length;
  const decided = samples.filter((sample) => sample.solved !== null).length;
  const violated = samples.some((sample) => sample.status === "violation");
  const success = samples.some((sample) => sample.solved && sample.status === "compiled") ? "compile" : "solved";
  const counts = solved ? `${solved} of ${decided} ${success}` : `0 of ${decided} succeed`;
  return {
    look: `step-${pickStep(solved, decided)}${violated ? " violation" : ""}`,
    text: decided > 0 && `${solved}/${decided}`,
    outcome: `${counts}${violated ? ", with a violation" : ""}`,
  };
}

/** The filters decide whether a cell is shown, but its figure is always that of all its samples. */
function makeCell(task, cycle, matching, { isChosen, isDense, rewards }) {
  const samples = task.cells.get(cycle);
  const blank = { look: "step-none", outcome: samples ? "no sample matches" : "no samples" };
  const { look, text, outcome } = matching.length ? summarise(samples, rewards) : blank;
  const attributes = {
    class: look,
    title: `${nameCycle(cycle)}: ${outcome}`,
    tabindex: isChosen ? 0 : -1,
    "aria-selected": isChosen,
    "data-key": `${task.number}/${cycle}`,
  };
  return make("td", attributes, text ? !isDense && text : matching.length > 0 && "?");
}

function showPager(id, shown, all, words) {
  findById(id).hidden = shown.length === all.length;
  fill(findById(id).querySelector("span"), words);
}

export function drawGrid({ tasks, cycles, listSamples }, chosen, rewards) {
  const top = Math.floor(tasks.indexOf(chosen.task) / TASKS_PER_PAGE) * TASKS_PER_PAGE;
  const rows = tasks.slice(top, top + TASKS_PER_PAGE);
  // Pages of cycles are counted from the newest.
  const width = countCyclesPerPage();
  const pagesBack = Math.floor((cycles.length - 1 - cycles.indexOf(chosen.cycle)) / width);
  const end = cycles.length - pagesBack * width;
  const columns = cycles.slice(Math.max(0, end - width), end);
  const isDense = columns.length * CELL_WITH_TEXT_PX > measureRoom();

  const head = ["prompt, by cycle", ...columns].map((text) =>
    make("th", { scope: "col" }, text || (isDense ? 0 : "start")),
  );
  const body = rows.map((task, at) => {
    const cells = columns.map((cycle) => {
      const isChosen = task === chosen.task && cycle === chosen.cycle;
      return makeCell(task, cycle, listSamples(task, cycle), { isChosen, isDense, rewards });
    });
    const title = make("th", { scope: "row", title: task.id }, make("div", {}, task.title || task.id));
    return [
      task.group !== rows[at - 1]?.group && make("tr", {}, make("th", { colspan: head.length }, task.group)),
      make("tr", {}, title, cells),
    ];
  });
  showScale(rewards);
  grid.classList.toggle("dense", isDense);
  fill(grid, make("thead", {}, make("tr", {}, head)), make("tbody", {}, body));
  showPager("task-pages", rows, tasks, `tasks ${top + 1}–${top + rows.length} of ${formatCount(tasks.length)}`);
  showPager("cycle-pages", columns, cycles, `cycles ${columns[0]}–${columns.at(-1)}`);
}
