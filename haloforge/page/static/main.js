// Fetches updates (from a live server, every second) and redraws the parts of the page that they affect.
import { fill, findById, make, showTrouble } from "dom";
import { showSamples } from "explorer";
import { showNow } from "now";
import "paste";
import { Run } from "run";
import { ServerGone, ask, isLive } from "source";
import { showComparison, showSummary } from "summary";

const PAUSE_MS = 1000;
const runs = [];
const [runChoice, otherChoice] = ["run", "other"].map(findById);
let comparisons, isLoading;

const getShownRun = () => runs[+runChoice.value];
const offerRuns = (list, offered) =>
  fill(
    list,
    offered.map((run) => make("option", { value: run.at }, run.name)),
  );

function showSummaries() {
  const run = getShownRun();
  showSummary(run);
  if (runs.length === 1) return;
  findById("run-choice").hidden = false;
  offerRuns(runChoice, runs);
  offerRuns(
    otherChoice,
    runs.filter((other) => other !== run),
  );
  showComparison(run, runs[otherChoice.value], comparisons[run.at][otherChoice.value]);
}

async function takeUpdate() {
  const update = await ask("update", { known: runs.map((run) => run.known) });
  const [before, wasLoading] = [getShownRun(), isLoading];
  update.runs.forEach((news, at) => {
    if (runs[at]?.reading !== news.known.reading) runs[at] = new Run(at);
    runs[at].takeNews(news);
  });
  const run = getShownRun();
  comparisons = update.comparisons ?? comparisons;
  isLoading = update.more;
  document.querySelector("main").hidden = false;
  showTrouble();
  showNow(run);
  if (update.comparisons) showSummaries();
  if (run !== before || wasLoading || update.runs[run.at].samples.length) await showSamples(run, isLoading);
}

function explainError(error) {
  const run = getShownRun();
  isLoading = false;
  if (!run || !(error instanceof ServerGone)) return showTrouble(error.message);
  const command = make("code", {}, run.now.reopen);
  showTrouble("The server has ended or cannot be reached; this is its last known state. To reopen the page: ", command);
  findById("stop").hidden = true;
}

async function keepUpdating() {
  await takeUpdate().catch(explainError);
  if (isLive || isLoading) setTimeout(keepUpdating, isLoading ? 0 : PAUSE_MS);
}

runChoice.onchange = () => {
  showNow(getShownRun());
  showSummaries();
  showSamples(getShownRun(), isLoading);
};
otherChoice.onchange = showSummaries;
addEventListener("unhandledrejection", (event) => explainError(event.reason));
keepUpdating();
