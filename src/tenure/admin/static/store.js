// The summary and the facts of a store that has no member in the process that serves the page.

import { byId, element, show } from "./elements.js";
import { showSummary } from "./group.js";
import { outageOf } from "./groups.js";

export function showStore(answer) {
  const { store, headline, problems, missing_groups } = answer;
  show("source", `Served by process ${store.pid}, and updated every second.`);
  byId("store").hidden = !store.facts.length;
  show("facts", store.facts.flatMap(([label, value]) => [element("dt", label), element("dd", String(value))]));
  if (store.error) showSummary("bad", "The store does not answer", store.error, problems);
  else if (missing_groups.length) showSummary("bad", outageOf(answer), "Calls on the keys there are waiting or failing.", problems);
  else if (headline) showSummary("bad", headline, `${store.headline}.`, problems);
  else if (store.needs_attention) showSummary("warn", store.headline, "", problems);
  else if (problems.length) showSummary("warn", "The service needs attention", `${store.headline}.`, problems);
  else showSummary("good", store.headline, "");
}
