// Fetches updates (from a live server, every second) and redraws the parts of the page that they affect.
import { changeAddress, readAddress, restoreScroll, saveScroll } from "address";
import { fill, findById, make, showTrouble } from "dom";
import { showSamples } from "explorer";
import { showFailures } from "failures";
import { showLostRun, showNow } from "now";
import "paste";
import { Run } from "run";
import { ServerGone, ask, isLive } from "source";
import { showComparison, showSummary } from "summary";

const PAUSE_MS = 1000;
const runs = [];
const [runChoice, otherChoice] = ["run", "other"].map(findById);
let comparisons, isLoading;
let isPlaced = false;

const findRun = (offered, number) => offered.find(({ at }) => String(at) === number) ?? offered[0];
const getShownRun = () => findRun(runs, readAddress().run);

function offerRuns(list, offered, chosen) {
  fill(
    list,
    offered.map((run) => make("option", { value: run.at }, run.name)),
  );
  list.value = chosen.at;
}

function showSummaries() {
  const run = getShownRun();
  if (runs.length === 1) return showSummary(run);
  const others = runs.filter((other) => other !== run);
  const other = findRun(others, readAddress().other);
  findById("run-choice").hidden = false;
  offerRuns(runChoice, runs, run);
  offerRuns(otherChoice, others, other);
  return Promise.all([showSummary(run), showComparison(run, other, comparisons[run.at][other.at])]);
}

/** Draws all that the address decides. */
function showView() {
  const run = getShownRun();
  showNow(run);
  showFailures(run);
  return Promise.all([showSummaries(), showSamples(run, isLoading)]);
}

const returnToPlace = () => restoreScroll(readAddress().chosen ? findById("explorer") : null);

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
  showFailures(run);
  const { samples, failures } = update.runs[run.at];
  const hasNewSamples = run !== before || wasLoading || samples.length || failures; // a filter may show a group
  await Promise.all([update.comparisons && showSummaries(), hasNewSamples && showSamples(run, isLoading)]);

  // The page has its full height only when all is loaded. By then the user may have scrolled elsewhere.
  if (!isPlaced && !isLoading) {
    isPlaced = true;
    if (scrollY) saveScroll();
    returnToPlace();
  }
}

function explainError(error) {
  const run = getShownRun();
  isLoading = false;
  if (!run || !(error instanceof ServerGone)) return showTrouble(error.message);
  const command = make("code", {}, run.now.reopen);
  showTrouble("The server has ended or cannot be reached; this is its last known state. To reopen the page: ", command);
  showLostRun(run);
}

async function keepUpdating() {
  await takeUpdate().catch(explainError);
  if (isLive || isLoading) setTimeout(keepUpdating, isLoading ? 0 : PAUSE_MS);
}

runChoice.onchange = () => {
  changeAddress({ run: runChoice.value });
  showView();
};
otherChoice.onchange = () => {
  changeAddress({ other: otherChoice.value });
  showSummaries();
};
addEventListener("popstate", () => runs.length && showView().then(returnToPlace));
addEventListener("unhandledrejection", (event) => explainError(event.reason));
keepUpdating();
