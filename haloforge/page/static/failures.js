// The tasks that still fail, grouped by message. Each group links to its samples in the grid.
import { makeLink } from "address";
import { fill, findById, formatCount, make } from "dom";

function makeGroup(run, { message, count, cell, command }, opened) {
  return make(
    "details",
    { "data-command": command, ...(opened.has(command) && { open: "" }) },
    make("summary", {}, make("b", {}, `${formatCount(count)} ×`), ` ${message}`),
    make("p", {}, makeLink("Show its answers in the grid", run, { failure: message, ...cell })),
    make("p", { class: "soft" }, "To write its tasks to a file: ", make("code", {}, command)),
  );
}

export function showFailures(run) {
  const box = findById("failures");
  findById("still-failing").hidden = !run.failures.length;
  // A group that the user has opened stays open while a run adds to it.
  const opened = new Set([...box.querySelectorAll("details[open]")].map((group) => group.dataset.command));
  const cards = run.failures.map(({ title, groups, rest }) =>
    make(
      "div",
      { class: "card" },
      make("h3", {}, title),
      groups.map((group) => makeGroup(run, group, opened)),
      rest && make("p", { class: "soft" }, rest),
    ),
  );
  fill(box, cards);
}
