// The prefixes that clients read from their own memory (`read_mostly`), and whether each is leased.

import { byId, counted, element, show, table } from "./elements.js";

export function showPrefixes({ read_mostly: prefixes = [], read_counts: counts, groups = [] }) {
  byId("prefixes").hidden = !prefixes.length;
  show("prefix-note", counts && `This process has had ${counted(counts[0], "hit")} and ${counted(counts[1], "miss", "misses")}.`);
  show("prefix-rows", table(["Prefix", "State"], prefixes, ({ prefix, group, meaning }) => [
    [element("code", prefix), groups.length > 1 && element("span.note", ` in group ${group}`)],
    meaning,
  ]));
}
