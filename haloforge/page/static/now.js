// What a run does at this moment, and the button that stops it.
import { fill, findById, make } from "dom";
import { ask, isLive } from "source";

const TONES = { running: "good", finished: "good", unreadable: "bad" };

async function stopRun(run) {
  if (!confirm(`Stop ${run.name}, as Ctrl-C does? The same command continues it.`)) return;
  try {
    await ask("stop", { run: run.at });
    run.stoppedAs = run.now.headline;
    showNow(run);
  } catch (error) {
    alert(error.message);
  }
}

/** Without its server the page cannot know whether a run goes on, so it shows neither "running" nor a time left. */
export function showLostRun(run) {
  if (run.now.state === "running") {
    const headline = "The run was still running when the server last answered.";
    run.now = { ...run.now, state: "unknown", headline, lines: [], command: null, can_stop: false };
  }
  showNow(run);
}

export function showNow(run) {
  const { state, headline, lines, share, warnings, command, can_stop: canStop } = run.now;
  const [pill, progress, stop] = ["state", "progress", "stop"].map(findById);
  Object.assign(pill, { hidden: false, className: `pill ${TONES[state] ?? "open"}` });
  fill(pill, state);
  fill(findById("headline"), !isLive && "When this report was written: ", headline);
  Object.assign(progress, { hidden: state !== "running", value: share });
  fill(
    findById("doing"),
    lines.map((line) => make("p", {}, line)),
  );
  fill(
    findById("warnings"),
    warnings.map((text) => make("p", { class: "warning" }, text)),
  );
  // A second Ctrl-C would cut the orderly end short.
  Object.assign(stop, {
    hidden: !(isLive && canStop),
    disabled: run.stoppedAs === headline,
    onclick: () => stopRun(run),
  });
  fill(stop, stop.disabled ? "Stopping…" : "Stop the run");
  // A saved report offers no kill command: by the time it is read, the driver's pid may belong to another program.
  const offersCommand = command && stop.hidden && (isLive || state !== "running");
  fill(findById("command"), offersCommand && make("p", {}, `${command[0]}: `, make("code", {}, command[1])));
}
