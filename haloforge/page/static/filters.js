// The sample filters: the form above the grid, and the text search in the programs.
import { findById, make } from "dom";
import { ask } from "source";

const SAMPLES_PER_SEARCH = 10000;
export const form = findById("filters");
let search = {};

/** Appends new options to the dropdowns without rebuilding them, so that an open dropdown stays open. */
export function offerChoices(run) {
  for (const [name, values] of Object.entries(run.choices)) {
    const list = form.elements[name];
    const offered = new Set([...list.options].map((option) => option.value));
    for (const value of [...values].sort()) if (!offered.has(value)) list.append(make("option", { value }, value));
    list.hidden = list.length === 1;
  }
}

/** Searches the next samples that were not searched yet, then calls `onFound`. Returns whether any are left. */
export function advanceSearch(run, onFound) {
  const text = form.elements.program.value;
  if (search.text !== text || search.run !== run) search = { run, text, found: new Set(), end: 0 };
  if (!text || search.end === run.samples.length) return false;
  const mine = search;
  const end = Math.min(run.samples.length, mine.end + SAMPLES_PER_SEARCH);
  mine.asking ??= ask("search", { run: run.at, text, start: mine.end, end })
    .finally(() => (mine.asking = null))
    .then((numbers) => {
      for (const number of numbers) mine.found.add(number);
      mine.end = end;
      onFound();
    });
  return true;
}

export function readFilters() {
  const { program, task, group, kind, status, language, violation, cutOff } = Object.fromEntries(new FormData(form));
  return {
    wantsTask: (one) =>
      (!group || one.group === group) &&
      (!kind || one.kind === kind) &&
      (!task || `${one.id} ${one.title}`.toLowerCase().includes(task.toLowerCase())),
    wantsSample: (one) =>
      (!status || one.status === status) &&
      (!language || one.language === language) &&
      (!violation || one.status === "violation") &&
      (!cutOff || one.cutOff) &&
      (!program || search.found.has(one.number)),
  };
}
