// Asks the endpoint for the state of its group or store once a second, while the page is visible.

import { byId, show } from "./elements.js";
import { refreshContents } from "./gate.js";
import { isWorking, showGroup, showSilence } from "./group.js";
import { showGroups } from "./groups.js";
import { showLatencies } from "./latency.js";
import { askForLeader } from "./leader.js";
import { noteHealth, review } from "./messages.js";
import { showPrefixes } from "./prefixes.js";
import { authorization, session, token } from "./session.js";
import { showStore } from "./store.js";

const REFRESH_MS = 1000;
const TIMEOUT_MS = 4000;
let last = null; // the last answer, and when it came
let isSilent = false;
let wake = null; // ends the pause between two updates

async function refresh() {
  const used = token();
  const group = await fetch("page/group", { headers: authorization(), signal: AbortSignal.timeout(TIMEOUT_MS) })
    .then((response) => (response.ok ? response.json() : null))
    .catch(() => null);
  if (used !== token()) return refresh(); // the answer may have names that only the former token could see
  for (const id of ["groups", "service", "group", "store", "keys"]) byId(id).classList.toggle("stale", !group);
  noteHealth(group && !group.missing_groups.length && (group.store ? !group.store.error : isWorking(group)));
  byId("summary").classList.toggle("pinned", !group);
  if (!group) {
    if (!isSilent) showSilence(last?.group, last?.time);
    isSilent = true;
    return showSilence(last?.group, last?.time, await askForLeader(last?.group));
  }
  isSilent = false;
  last = { group, time: new Date() };
  showGroups(group);
  showPrefixes(group);
  byId("group").hidden = Boolean(group.store);
  if (group.store) {
    showStore(group);
  } else {
    showGroup(group);
    showLatencies(group.members.flatMap((member) => member.report ?? []));
  }
  await refreshContents(group);
}

// The summary may name settings and quote errors.
session.addEventListener("forgotten", () => {
  if (!isSilent) show("summary");
  wake?.();
});
new ResizeObserver(() => document.body.style.setProperty("--summary-height", `${byId("summary").offsetHeight}px`)).observe(byId("summary"));

byId("unloaded").remove();

for (;;) {
  if (!document.hidden) await refresh().catch(reportError);
  review();
  await new Promise((resolve) => setTimeout((wake = resolve), REFRESH_MS));
}
