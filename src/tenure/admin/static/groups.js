// The table of all groups of a store, and the links that continue a search for keys in the other groups.

import { byId, element, linkTo, show, table } from "./elements.js";

let groups = [];

export function showGroups(answer) {
  groups = answer.groups ?? [];
  byId("groups").hidden = !groups.length;
  const own = groups.find((group) => group.is_own);
  show("group-note", own && `The rest of this page, with its schedules, settings, locks and keys, shows only group ${own.id}.`);
  show("group-rows", table(["Group", "Leader", "Slots", "Members"], groups, cellsOf));
}

function cellsOf({ id, is_own, leader, slots, members, addresses }) {
  const links = members.map((member) => (member.page ? linkTo(member.page, `Member ${member.id}`) : `Member ${member.id}`));
  return [
    [`Group ${id}`, is_own && element("span.note", " (this one)")],
    leader === undefined ? element("span.badge.warn", "unknown") : leader ? `Member ${leader}` : element("span.badge.bad", "no leader"),
    slots.join(" to "),
    [...links.flatMap((link) => [", ", link]).slice(1), addresses && element("span.note.line", addresses)],
  ];
}

// Says where else to look for keys that begin with `prefix`. `slot` is that of the key with exactly this name.
export function searchElsewhere(prefix, slot) {
  const others = groups.filter((group) => !group.is_own);
  const owner = prefix && others.find(({ slots: [first, last] }) => first <= slot && slot <= last);
  return [
    owner && element("p", "A key with exactly this name belongs to ", searchLink(owner, prefix), "."),
    element("p.note", "Other groups have keys of their own. Search in ", others.flatMap((group) => [", ", searchLink(group, prefix)]).slice(1), "."),
  ];
}

function searchLink({ id, leader, members }, prefix) {
  const reachable = members.filter((member) => member.page);
  const member = reachable.find((one) => one.id === leader) ?? reachable[0];
  return member ? linkTo(`${member.page}#${new URLSearchParams({ keys: prefix })}`, `group ${id}`) : `group ${id}`;
}
