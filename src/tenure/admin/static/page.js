// Asks the endpoint for the state of its group or store once a second, while the page is visible.

import { byId } from "./elements.js";
import { refreshContents } from "./gate.js";
import { showGroup, showSummary } from "./group.js";
import { showLatencies } from "./latency.js";
import { authorization } from "./session.js";
import { showStore } from "./store.js";

const REFRESH_MS = 1000;
const TIMEOUT_MS = 4000;
let lastAnswer = null;

async function refresh() {
  const group = await fetch("page/group", { headers: authorization(), signal: AbortSignal.timeout(TIMEOUT_MS) })
    .then((response) => (response.ok ? response.json() : null))
    .catch(() => null);
  for (const id of ["service", "group", "store", "keys"]) byId(id).classList.toggle("stale", !group);
  if (!group) {
    const age = lastAnswer ? `The numbers below are from ${lastAnswer.toLocaleTimeString()}. ` : "";
    showSummary("bad", "This endpoint does not answer", `${age}The page keeps trying; the page of another process may tell you more.`);
    return;
  }
  lastAnswer = new Date();
  byId("group").hidden = Boolean(group.store);
  if (group.store) {
    showStore(group);
  } else {
    showGroup(group);
    showLatencies(group.members.flatMap((member) => member.report ?? []));
  }
  await refreshContents(group);
}

for (;;) {
  if (!document.hidden) await refresh().catch(reportError);
  await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
}
