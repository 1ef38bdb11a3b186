// The summary and the facts of a store that has no member in the process that serves the page.

import { byId, element, show } from "./elements.js";
import { showSummary } from "./group.js";

export function showStore({ store, headline, problems }) {
  show("source", `Served by process ${store.pid}, and updated every second.`);
  byId("store").hidden = !store.facts.length;
  show("facts", store.facts.flatMap(([label, value]) => [element("dt", label), element("dd", String(value))]));
  if (store.error) showSummary("bad", "The store does not answer", store.error, problems);
  else if (headline) showSummary("bad", headline, `${store.headline}.`, problems);
  else if (store.needs_attention) showSummary("warn", store.headline, "", problems);
  else if (problems.length) showSummary("warn", "The service needs attention", `${store.headline}.`, problems);
  else showSummary("good", store.headline, "");
}
