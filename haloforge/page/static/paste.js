// The box in which an answer is pasted with its tests.
import { makeVerdict } from "answer";
import { fill, findById, make } from "dom";
import { ask } from "source";

const [form, verdict] = ["paste", "verdict"].map(findById);
let turn = 0;

form.onsubmit = async (event) => {
  event.preventDefault();
  const mine = ++turn;
  fill(verdict, "Verifying…");
  const shown = await ask("judge", Object.fromEntries(new FormData(form))).then(
    (texts) => makeVerdict(texts, texts.solved),
    (error) => make("p", { class: "warning" }, error.message),
  );
  if (mine === turn) fill(verdict, shown);
};
