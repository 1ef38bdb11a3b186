// Asks the endpoint for the state of its group or store once a second, while the page is visible.

import { byId } from "./elements.js";
import { refreshContents } from "./gate.js";
import { isWorking, showGroup, showSilence } from "./group.js";
import { showLatencies } from "./latency.js";
import { noteHealth, review } from "./messages.js";
import { authorization } from "./session.js";
import { showStore } from "./store.js";

const REFRESH_MS = 1000;
const TIMEOUT_MS = 4000;
let last = null; // the last answer, and when it came

async function refresh() {
  const group = await fetch("page/group", { headers: authorization(), signal: AbortSignal.timeout(TIMEOUT_MS) })
    .then((response) => (response.ok ? response.json() : null))
    .catch(() => null);
  for (const id of ["service", "group", "store", "keys"]) byId(id).classList.toggle("stale", !group);
  noteHealth(group && (group.store ? !group.store.error : isWorking(group)));
  if (!group) return showSilence(last?.group, last?.time);
  last = { group, time: new Date() };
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
  review();
  await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
}
