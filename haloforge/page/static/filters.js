// The sample filters: the form above the grid, whose values the address holds, and the text searches.
import { changeAddress, readAddress } from "address";
import { fill, findById, make } from "dom";
import { matchGroup } from "failures";
import { ask } from "source";

const ROWS_PER_SEARCH = 10000;
const TYPING_PAUSE_MS = 150;
const form = findById("filters");
/** What each search field has found so far, and in which kind of rows. */
const searches = { program: { kind: "samples" }, task: { kind: "tasks" } };
let typing;

/** Appends new options to the dropdowns without rebuilding them, so that an open dropdown stays open. */
function offerChoices(run, view) {
  for (const [name, values] of Object.entries(run.choices)) {
    const list = form.elements[name];
    const offered = new Set([...list.options].map((option) => option.value));
    // The address may name a value that no sample has, or none so far.
    for (const value of [...new Set([...values, view[name] ?? ""])].sort()) {
      if (!offered.has(value)) list.append(make("option", { value }, value));
    }
    list.hidden = list.length === 1;
  }
}

/** Makes the form show the filters of the address. */
export function showFilters(run) {
  const view = readAddress();
  offerChoices(run, view);
  for (const field of form.elements) {
    const value = view[field.name] ?? "";
    if (field.type === "checkbox") field.checked = Boolean(value);
    else if (field.value !== value && !typing) field.value = value;
  }
  findById("failure-filter").hidden = !view.failure;
  fill(findById("failure-filter").querySelector("span"), `${view.among} tasks that fail with: ${view.failure}`);
}

export function listenToFilters(onChange) {
  function takeValues(isSmall) {
    typing = null;
    const readValue = (field) => (field.type === "checkbox" ? field.checked && "on" : field.value);
    changeAddress(Object.fromEntries([...form.elements].map((field) => [field.name, readValue(field)])), isSmall);
    onChange();
  }
  form.oninput = ({ target }) => {
    clearTimeout(typing);
    if (target.type !== "search") return takeValues(false);
    // Back undoes a whole search, and not its last letter.
    typing = setTimeout(() => takeValues(target.name in readAddress()), TYPING_PAUSE_MS);
  };
  findById("failure-filter").querySelector("button").onclick = () => {
    changeAddress({ failure: "", among: "" });
    onChange();
  };
}

function advanceSearch(name, text, run, onFound) {
  const { kind } = searches[name];
  if (searches[name].text !== text || searches[name].run !== run) {
    searches[name] = { kind, run, text, found: new Set(), end: 0 };
  }
  const search = searches[name];
  if (!text || search.end === run[kind].length) return false;
  const end = Math.min(run[kind].length, search.end + ROWS_PER_SEARCH);
  search.asking ??= ask("search", { run: run.at, kind, text, start: search.end, end })
    .finally(() => (search.asking = null))
    .then((numbers) => {
      for (const number of numbers) search.found.add(number);
      search.end = end;
      onFound();
    });
  return true;
}

/** Searches the next rows that were not searched yet, then calls `onFound`. Returns whether any are left. */
export function advanceSearches(run, onFound) {
  const view = readAddress();
  return Object.keys(searches)
    .map((name) => advanceSearch(name, view[name], run, onFound))
    .includes(true);
}

export function readFilters(run) {
  const { program, task, group, kind, status, language, violation, cutOff, failedCall, failure, among } = readAddress();
  const isInGroup = failure && matchGroup(run, among, failure);
  return {
    wantsTask: (one) =>
      (!group || one.group === group) &&
      (!kind || one.kind === kind) &&
      (!task || one.id.toLowerCase().includes(task.toLowerCase()) || searches.task.found.has(one.number)),
    wantsSample: (one) =>
      (!status || one.status === status) &&
      (!language || one.language === language) &&
      (!violation || one.status === "violation") &&
      (!cutOff || one.cutOff) &&
      (!failedCall || one.hasFailedCall) &&
      (!failure || isInGroup(one)) &&
      (!program || searches.program.found.has(one.number)),
  };
}
