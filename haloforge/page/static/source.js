// Where the data come from: haloforge's server, or the parts that are packed into a report. Both answer the same calls.
import { findById } from "dom";

export const isLive = document.documentElement.dataset.mode === "live";
export class ServerGone extends Error {}

async function askServer(name, values) {
  const address = `/${location.pathname.split("/")[1]}/${name}`;
  const reply = await fetch(address, { method: "POST", body: JSON.stringify(values) }).catch(() => {
    throw new ServerGone("The server does not answer.");
  });
  if (!reply.ok) throw new Error(await reply.text());
  return reply.json();
}

const MAX_OPEN_PARTS = 20;
const openParts = new Map();
let textsPerPart;
let updates = 0;

/** The page starts before a long report has loaded, so wait for the part. It is complete once a node follows it. */
async function waitForPart(id) {
  while (!findById(id)?.nextSibling) {
    if (document.readyState !== "loading") throw new Error("The end of this report is missing; copy it again.");
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
  return findById(id).textContent;
}

async function unpack(name) {
  const text = atob(await waitForPart(`packed-${name}`));
  const bytes = new Uint8Array(text.length).map((_, at) => text.charCodeAt(at));
  return new Response(new Response(bytes).body.pipeThrough(new DecompressionStream("gzip"))).json();
}

async function readPacked(run, kind, number) {
  const name = `${kind}-${run}-${Math.floor(number / textsPerPart)}`;
  if (!openParts.has(name)) openParts.set(name, unpack(name));
  if (openParts.size > MAX_OPEN_PARTS) openParts.delete(openParts.keys().next().value);
  return (await openParts.get(name))[number % textsPerPart];
}

const fileCalls = {
  async update() {
    const update = await unpack(`update-${updates++}`);
    textsPerPart = update.per_part;
    return update;
  },
  texts: ({ run, kind, numbers }) => Promise.all(numbers.map((number) => readPacked(run, kind, number))),
  async search({ run, kind, text, start, end }) {
    const found = [];
    for (let number = start; number < end; number++) {
      const { prompt, program, turns = [] } = await readPacked(run, kind, number);
      const searched = prompt ?? [program, ...turns.map(([title, said]) => `${title}\n${said}`)].join("\n");
      if (searched.toLowerCase().includes(text.toLowerCase())) found.push(number);
    }
    return found;
  },
};

export const ask = isLive ? askServer : (name, values) => fileCalls[name](values);
