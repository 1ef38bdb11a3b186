// Asks the member for the state of its group once a second, while the page is visible.

import { authorization, refreshContents } from "./contents.js";
import { byId } from "./elements.js";
import { showGroup, showSummary } from "./group.js";
import { showLatencies } from "./latency.js";

const REFRESH_MS = 1000;
const TIMEOUT_MS = 4000;
let lastAnswer = null;

async function refresh() {
  const group = await fetch("page/group", { headers: authorization(), signal: AbortSignal.timeout(TIMEOUT_MS) })
    .then((response) => (response.ok ? response.json() : null))
    .catch(() => null);
  for (const id of ["group", "data"]) byId(id).classList.toggle("stale", !group);
  if (!group) {
    const age = lastAnswer ? `The numbers below are from ${lastAnswer.toLocaleTimeString()}. ` : "";
    showSummary("bad", "This member does not answer", `${age}The page keeps trying; the page of another member may tell you more.`);
    return;
  }
  lastAnswer = new Date();
  showGroup(group);
  showLatencies(group.members.flatMap((member) => member.report ?? []));
  await refreshContents(group);
}

for (;;) {
  if (!document.hidden) await refresh().catch(reportError);
  await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
}
