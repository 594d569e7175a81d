// Ties filters, grid, detail and newest answers together: which cell is chosen, and how clicks and keys move it.
import { changeAddress, readAddress } from "address";
import { detail, showDetail } from "detail";
import { fill, findById, formatCount } from "dom";
import { advanceSearches, listenToFilters, readFilters, showFilters } from "filters";
import { TASKS_PER_PAGE, countCyclesPerPage, drawGrid, grid } from "grid";
import { newest, showNewest } from "newest";

let run, isLoading, view;
/** The cell that is shown, as {task, cycle, name}. It is that of the address, unless the filters hide that one. */
let chosen;

function applyFilters() {
  const { wantsTask, wantsSample } = readFilters(run);
  const [tasks, cycles] = [new Set(), new Set()];
  const listSamples = (task, cycle) => task?.cells.get(cycle)?.filter(wantsSample) ?? [];
  let count = 0;
  for (const task of run.tasks.filter(wantsTask)) {
    for (const cycle of task.cells.keys()) {
      const { length } = listSamples(task, cycle);
      if (!length) continue;
      count += length;
      tasks.add(task);
      cycles.add(cycle);
    }
  }
  const heldOutFirst = [...tasks].sort((a, b) => b.heldOut - a.heldOut);
  return { tasks: heldOutFirst, cycles: [...cycles].sort((a, b) => a - b), count, listSamples };
}

function drawChoice() {
  const { tasks, cycles, listSamples } = view;
  const address = readAddress();
  // A training task and a held-out one may have the same id.
  const wanted = tasks.find((task) => task.id === address.chosen && task.heldOut === Boolean(address.heldOut));
  const task = wanted ?? tasks[0];
  chosen = { task, cycle: Number(address.cycle), name: address.sample };
  if (!wanted || !cycles.includes(chosen.cycle)) {
    chosen = { task, cycle: cycles.findLast((cycle) => listSamples(task, cycle).length) };
  }
  drawGrid(view, chosen, run.rewards);
  return showDetail(run, chosen, listSamples(task, chosen.cycle));
}

function drawAll() {
  showFilters(run);
  const isSearching = advanceSearches(run, drawAll);
  view = applyFilters();
  const doing = isSearching ? ", searching…" : isLoading ? ", reading earlier cycles…" : "";
  fill(findById("count"), `${formatCount(view.count)} sample${view.count === 1 ? "" : "s"}${doing}`);
  return Promise.all([drawChoice(), showNewest(run, view)]);
}

export function showSamples(shown, more) {
  [run, isLoading] = [shown, more];
  return drawAll();
}

function choose({ task, cycle, name }, isSmall = false) {
  if (!task) return;
  changeAddress({ chosen: task.id, heldOut: task.heldOut && "on", cycle, sample: name }, isSmall);
  drawChoice();
}

function move(rows, columns) {
  const step = (list, from, by) => list[Math.max(0, Math.min(list.length - 1, list.indexOf(from) + by))];
  const [task, cycle] = [step(view.tasks, chosen.task, rows), step(view.cycles, chosen.cycle, columns)];
  choose({ ...chosen, task, cycle }, true);
}

const THROUGH_CYCLES = { ArrowLeft: [0, -1], ArrowRight: [0, 1] };
const IN_GRID = {
  ...THROUGH_CYCLES,
  ArrowUp: [-1, 0],
  ArrowDown: [1, 0],
  PageUp: [-TASKS_PER_PAGE, 0],
  PageDown: [TASKS_PER_PAGE, 0],
  Home: [0, -Infinity],
  End: [0, Infinity],
};

function moveByKey(event, moves) {
  if (!moves[event.key] || event.altKey || event.ctrlKey || event.metaKey) return false;
  event.preventDefault();
  move(...moves[event.key]);
  return true;
}

function listenForClicks(box, act) {
  box.onclick = (event) => {
    const key = event.target.closest("[data-key]")?.dataset.key;
    if (key) act(...key.split("/").map(Number));
  };
}

function connectPager(id, turnPage) {
  const [back, on] = findById(id).querySelectorAll("button");
  back.onclick = () => turnPage(-1);
  on.onclick = () => turnPage(1);
}

grid.onkeydown = (event) => {
  if (moveByKey(event, IN_GRID)) grid.querySelector('[aria-selected="true"]').focus();
  if (event.key !== " " && event.key !== "Enter") return;
  event.preventDefault();
  detail.focus();
};
detail.addEventListener("keydown", (event) => moveByKey(event, THROUGH_CYCLES));
listenForClicks(grid, (task, cycle) => {
  choose({ task: run.tasks[task], cycle });
  if (detail.offsetTop > grid.offsetTop) detail.scrollIntoView({ block: "nearest" });
});
listenForClicks(detail, (number) => choose(run.samples[number]));
listenForClicks(newest, (number) => {
  choose(run.samples[number]);
  detail.focus();
});
connectPager("task-pages", (by) => move(by * TASKS_PER_PAGE, 0));
connectPager("cycle-pages", (by) => move(0, by * countCyclesPerPage()));
listenToFilters(drawAll);
addEventListener("resize", () => view && drawChoice());
