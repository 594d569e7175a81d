// How a verdict, a program and the tests of a task look, wherever they are shown.
import { make } from "dom";

export const pickTone = (solved) => (solved === null ? "open" : solved ? "good" : "bad");
export const makeStatus = (status, solved) => make("span", { class: `pill ${pickTone(solved)}` }, status);
const makePart = (title, text, isFailure = false) => [
  make("h4", isFailure ? { class: "bad" } : {}, title),
  text && make("pre", isFailure ? { class: "message" } : {}, text),
];

/** `facts` are extra labels that are shown after the reward and the trust level. */
export function makeVerdict({ status, details, error, reward, trust }, solved, facts = []) {
  const all = [reward !== null && `reward ${+reward.toFixed(3)}`, trust && `trust: ${trust}`, ...facts];
  return [
    make("p", {}, makeStatus(status, solved), " ", details),
    make("p", { class: "soft" }, all.filter(Boolean).join(" · ")),
    error && make("pre", { class: "message" }, error),
  ];
}

/** Stands in the place of texts that the page cannot fetch any more. */
export function makeUnfetched(run) {
  const command = make("code", {}, run.now.reopen);
  return make("p", { class: "warning" }, "The server has ended. To see this answer: ", command);
}

const splitLines = ({ program }) => program.replace(/\r?\n$/, "").split(/\r?\n/);

/** Renders an answer, and highlights the lines that the other answer, `beside`, does not have. */
export function makeAnswer(texts, solved, { facts, beside = texts }) {
  const common = new Set(splitLines(beside));
  const lines = splitLines(texts).map((line) => make(common.has(line) ? "span" : "mark", {}, `${line}\n`));
  return [
    makeVerdict(texts, solved, facts),
    make("pre", { class: "program" }, lines),
    texts.turns?.map((turn) => makePart(...turn)) ?? (texts.whole && makePart("The whole answer", texts.whole)),
  ];
}

export function makeTests({ hasChecks }, { cases = [], case_count: count = 0, parts = [] }) {
  const lacksTests = hasChecks !== false && count === 0 && parts.length === 0;
  if (lacksTests) return make("p", { class: "soft" }, "The run's excerpts do not have the tests of this task.");
  const makeRow = (tag, texts) =>
    make(
      "tr",
      {},
      texts.map((text) => make(tag, {}, text)),
    );
  const rows = [makeRow("th", ["input", "expected output"]), cases.map((pair) => makeRow("td", pair))];
  const title = count > cases.length ? `Tests: the first ${cases.length} of ${count}` : "Tests";
  return [
    !hasChecks && make("p", { class: "soft" }, "This task has no tests."),
    count > 0 && [make("h4", {}, title), make("table", { class: "cases" }, rows)],
    parts.map((part) => makePart(...part)),
  ];
}
