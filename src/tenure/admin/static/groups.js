// The table of all groups of a store, and the sentences about groups that do not answer.

import { byId, element, linkTo, listOf, show, table } from "./elements.js";

export function showGroups({ groups = [], silent_members = [] }) {
  byId("groups").hidden = !groups.length;
  show("group-rows", table(["Group", "Leader", "Slots", "Members"], groups, (group) => cellsOf(group, silent_members)));
}

function cellsOf({ id, is_own, leader, slots, members, addresses }, silent) {
  const link = ({ id, page }) => {
    if (silent.includes(id)) return element("strong.warn", `Member ${id} (not responding)`);
    return page ? linkTo(page, `Member ${id}`) : `Member ${id}`;
  };
  return [
    [`Group ${id}`, is_own && element("span.note", " (this one)")],
    leader === undefined ? element("span.badge.warn", "unknown") : leader ? `Member ${leader}` : element("span.badge.bad", "no leader"),
    slots.join(" to "),
    [...members.flatMap((member) => [", ", link(member)]).slice(1), addresses && element("span.note.line", addresses)],
  ];
}

const groupsThat = (ids, one, many) => (ids.length > 1 ? `Groups ${listOf(ids)} ${many}` : `Group ${ids[0]} ${one}`);

// Returns the headline for groups that cannot be used, or null if there are none.
export function outageOf({ groups = [], missing_groups }) {
  const unled = groups.filter(({ is_own, leader }) => !is_own && leader === null).map(({ id }) => id);
  if (missing_groups.some((id) => !unled.includes(id))) {
    return groupsThat([...new Set([...unled, ...missing_groups])].sort((a, b) => a - b), "does not answer", "do not answer");
  }
  return unled.length ? groupsThat(unled, "has no leader", "have no leader") : null;
}

// Says that `what` is missing from a listing. Returns an empty string if all groups have answered.
export const missingNote = (ids, what) =>
  ids.length ? `${groupsThat(ids, "does not answer, so its", "do not answer, so their")} ${what} are missing here.` : "";

// Limits a sentence such as "No lock is held." to what the page knows.
export const asFarAsKnown = (ids, sentence) => (ids.length ? sentence.replace(/\.$/, " in the groups that answer.") : sentence);
