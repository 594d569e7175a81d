// The browser's data of one run: a short row for each task and sample. Texts are fetched when they are shown.
import { ServerGone, ask } from "source";

export class Run {
  tasks = [];
  samples = [];
  /** The values that the filters offer. */
  choices = { group: new Set(), kind: new Set(), status: new Set(), language: new Set() };
  failures = [];
  /** The lowest and the highest reward of a reward function, between which the grid's colours run. */
  rewards = { lowest: Infinity, highest: -Infinity };
  #texts = { tasks: new Map(), samples: new Map() };

  constructor(at) {
    this.at = at;
  }

  takeNews({ name, known, now, summary, failures, tasks, samples }) {
    Object.assign(this, { name, known, reading: known.reading, now, summary: summary ?? this.summary });
    this.failures = failures ?? this.failures;
    for (const row of tasks) this.#addTask(row);
    for (const row of samples) this.#addSample(row);
  }

  /** `kind` is "tasks" or "samples". A text that is not fetched before the server ends is undefined. */
  async readTexts(kind, wanted) {
    const kept = this.#texts[kind];
    const numbers = wanted.filter((number) => !kept.has(number));
    if (numbers.length) {
      const texts = await ask("texts", { run: this.at, kind, numbers }).catch((error) => {
        if (error instanceof ServerGone) return [];
        throw error;
      });
      texts.forEach((text, at) => kept.set(numbers[at], text));
    }
    return wanted.map((number) => kept.get(number));
  }

  #addTask([id, title, group, heldOut, kind, , hasChecks]) {
    const number = this.tasks.length;
    this.tasks.push({ number, id, title, group, heldOut, kind, hasChecks, cells: new Map(), meanRewards: new Map() });
    this.choices.group.add(group);
    this.choices.kind.add(kind);
  }

  #addSample([taskNumber, name, temperature, fewShot, cutOff, cycle, ...verdict]) {
    const [status, solved, language, failure, hasFailedCall, reward, meanReward] = verdict;
    const [number, task] = [this.samples.length, this.tasks[taskNumber]];
    const sample = { number, task, name, temperature, fewShot, cutOff, cycle, status, solved, language, reward };
    Object.assign(sample, { failure, hasFailedCall });
    if (!task.cells.has(cycle)) task.cells.set(cycle, []);
    const cell = task.cells.get(cycle);
    const earlier = cell.findIndex((other) => other.name === name);
    cell[earlier < 0 ? cell.length : earlier] = sample;
    if (reward !== null) {
      task.meanRewards.set(cycle, meanReward);
      this.rewards.lowest = Math.min(this.rewards.lowest, reward);
      this.rewards.highest = Math.max(this.rewards.highest, reward);
    }
    this.samples.push(sample);
    this.choices.status.add(status);
    this.choices.language.add(language);
  }
}
