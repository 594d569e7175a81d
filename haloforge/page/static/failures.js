// The tasks that still fail, grouped by message. Each group links to its samples in the grid.
import { makeLink } from "address";
import { fill, findById, formatCount, make } from "dom";

const box = findById("failures");
/** What the user has opened, which stays open while a run adds to it. */
const opened = new Set();
let run;

/** `makeContent` is called only while it is open, because a run may have thousands of groups. */
function makeFold(key, summary, makeContent) {
  function toggle(event) {
    event.preventDefault();
    if (!opened.delete(key)) opened.add(key);
    showFailures(run);
  }
  const head = make("summary", { "data-key": key, onclick: toggle }, summary);
  return opened.has(key) ? make("details", { open: "" }, head, makeContent()) : make("details", {}, head);
}

function makeGroup({ name, sample }, { message, cells, command }) {
  const [[chosen, cycle]] = cells;
  const view = { failure: message, among: name, chosen, heldOut: name !== "training" && "on", cycle, sample };
  const summary = [make("b", {}, `${formatCount(cells.length)} ×`), ` ${message}`];
  return makeFold(`${run.at}/${name}/${message}`, summary, () => [
    make("p", {}, makeLink("Show its answers in the grid", run, view)),
    make("p", { class: "soft" }, "To write its tasks to a file: ", make("code", {}, command)),
  ]);
}

function makeCard(set) {
  const makeGroups = (...range) => set.groups.slice(...range).map((group) => makeGroup(set, group));
  const rest = set.rest && makeFold(`${run.at}/${set.name}`, set.rest, () => makeGroups(set.shown));
  return make("div", { class: "card" }, make("h3", {}, set.title), makeGroups(0, set.shown), rest);
}

export function showFailures(shown) {
  run = shown;
  findById("still-failing").hidden = !run.failures.length;
  fill(box, run.failures.map(makeCard));
}

/** Returns a test of whether a sample is one of those that a group counts. */
export function matchGroup({ failures }, among, message) {
  const set = failures.find(({ name }) => name === among);
  const cycles = new Map(set?.groups.find((group) => group.message === message)?.cells);
  return ({ task, cycle, name, failure }) =>
    failure === message &&
    cycles.get(task.id) === cycle &&
    (among === "training" ? !task.heldOut : task.heldOut && name === set.sample);
}
