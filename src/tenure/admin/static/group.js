// The summary, the members and the lease. The report of a member of an older release lacks some fields.

import { bars, bytes, counted, duration, element, linkTo, listOf, meter, show } from "./elements.js";
import { outageOf } from "./groups.js";

const LEASE_SAMPLES = 60;
const CERTIFICATE_WARNING_S = 30 * 86400;
const ROLES = {
  leader: ["good", "leader"],
  follower: ["", "follower"],
  "pre-candidate": ["warn", "looking for a leader"],
  candidate: ["warn", "standing for election"],
};
const LOST_LEADER_NOTICES = ["leader_silent", "leader_unreachable"];
const leaseSamples = [];
const groupsOf = (report) => report.groups ?? [report];
const countLed = (report) => groupsOf(report).filter(({ state }) => state === "leader").length;
// Each group's commit index at the previous update. The reports of one update are taken at different instants, so a
// member's lag is measured against this older index.
let committedBefore = [];

const ownReport = (group) => group.members.find((member) => member.id === group.member_id).report;

// A learner starts no election, so it still names its last leader long after that has died.
function countLeaderless(report) {
  const isLost = (id) => report.notices?.some(({ code, members }) => LOST_LEADER_NOTICES.includes(code) && members[1] === id);
  return groupsOf(report).filter(({ leader }) => !leader || isConnected(leader, report) === false || isLost(leader)).length;
}

function countVoters(own, members) {
  const voters = members.filter((member) => member.voter);
  const reached = voters.filter(({ id }) => id === own.member_id || isConnected(id, own));
  return { voters: voters.length, reached: reached.length, majority: Math.floor(voters.length / 2) + 1 };
}

export function isWorking(group) {
  const own = ownReport(group);
  const { reached, majority } = countVoters(own, group.members);
  return own.state in ROLES && !countLeaderless(own) && reached >= majority;
}

// `group` is the endpoint's last answer, and `time` is when it came. Both are undefined if it has never answered.
// `witness` is what another member says about the leader now, if any could be asked.
export function showSilence(group, time, witness) {
  const others = group?.members?.filter((member) => member.page) ?? [];
  const age = time ? `The numbers below are from ${time.toLocaleTimeString()}. ` : "";
  const leads = group?.members ? describeLeader(ownReport(group), witness) : "";
  const advice = others.length ? "The other members may still be working:" : "The page of another process may tell you more.";
  const links = others.map((member) => linkTo(member.page, `Member ${member.id} at ${member.admin}`));
  showSummary("bad", `${group?.members ? `Member ${group.member_id}` : "This endpoint"} does not answer`, `${leads}${age}This page keeps trying. ${advice}`, links);
  if (!group?.members) return;
  const role = ({ id }) => (id === group.member_id ? ["bad", "does not answer"] : id === witness?.leader ? ROLES.leader : ["", "role unknown"]);
  show("members", group.members.map((member) => memberCard(member, ownReport(group), role(member))));
}

function describeLeader(own, witness) {
  const leader = own.groups ? "leader of the first group" : "leader";
  if (witness?.leader === own.member_id) return `Member ${witness.member_id} still takes it for the ${leader}. `;
  if (witness?.leader) return `Member ${witness.leader} is the ${leader} now. `;
  if (witness) return `Member ${witness.member_id} knows no ${leader} yet. `;
  return own.leader ? `Member ${own.leader} was the ${leader}, but this page cannot find out who leads now. ` : "";
}

export function showGroup(group) {
  const own = ownReport(group);
  const reports = group.members.flatMap((member) => member.report ?? []);
  const leader = reports.find((report) => report.member_id === own.leader && report.state === "leader" && !report.overdue);
  const store = own.layout?.store ?? own.cluster;
  const name = store === "tenure" ? "" : store; // the default name would repeat the product's
  document.title = name ? `${name} · tenure` : "tenure";
  show("cluster", name);
  show("source", `Served by member ${own.member_id}, and updated every second.`);
  summarize(own, group);
  show("members", group.members.map((member) => memberCard(member, own)));
  committedBefore = groupsOf(own).map((_, number) => Math.max(...reports.map((report) => groupsOf(report)[number]?.commit_index ?? 0)));
  showLease(own, leader);
  showLapses(group.lapses);
}

export function showSummary(tone, headline, detail, problems = []) {
  const list = problems.length && element("ul", problems.map((problem) => element("li", problem)));
  show("summary", element(`div.card.${tone}`, element("h2", headline), element("p", detail), list));
}

function summarize(own, group) {
  const { members, groups = [], silent_members: silent, headline, problems } = group;
  const { voters, reached, majority } = countVoters(own, members);
  const now = reached < voters ? `, and only ${reached} can be reached from here` : "";
  const needs = voters > 1 ? ` The group needs ${majority} of its ${voters} voting members${now}.` : "";
  const leaderless = countLeaderless(own);
  const leads = own.groups ? `All ${own.groups.length} groups have a leader.${needs}` : `Member ${own.leader} is the leader${own.layout ? ` of group ${own.layout.group}` : ""}.${needs}`;
  const outage = own.layout && outageOf(group);
  if (!(own.state in ROLES)) {
    showSummary("bad", `Member ${own.member_id} has stopped`, `Cause: ${own.failure ?? own.state}. Its log says more.`, problems);
  } else if (leaderless) {
    const where = own.groups ? ` in ${leaderless} of ${own.groups.length} groups` : "";
    showSummary("bad", `Member ${own.member_id} knows no leader${where}`, `Its reads and writes wait until there is one.${needs}`, problems);
  } else if (outage) {
    showSummary("bad", outage, `Calls on the keys there are waiting or failing. This member’s group is working. ${leads}`, problems);
  } else if (headline) {
    showSummary("bad", headline, own.groups || own.layout ? leads : `The group has a leader, member ${own.leader}.${needs}`, problems);
  } else if (silent.length) {
    showSummary("warn", `${silent.length > 1 ? `Members ${listOf(silent)} are` : `Member ${silent[0]} is`} not responding`, `All ${groups.length} groups have a leader.`, problems);
  } else if (problems.length) {
    showSummary("warn", own.layout ? "All groups have a leader, but the store needs attention" : "The group has a leader, but needs attention", leads, problems);
  } else {
    showSummary("good", own.layout ? `All ${groups.length} groups are working` : "The group is working", leads);
  }
}

function memberCard(member, own, [tone, role] = roleOf(member, own)) {
  const title = `Member ${member.id}`;
  const name = element("h2", member.page ? linkTo(member.page, title) : title, member.id === own.member_id && element("span.note", " (this one)"));
  const facts = [["Address", member.address ?? "unknown"], ...(member.report ? factsOf(member.report) : [])];
  return element(
    "article.card",
    element("div.spread", name, element(`span.badge.${tone}`, role)),
    element("dl", facts.flatMap(([term, value, tone = ""]) => [element("dt", term), element(`dd.${tone}`, value)])),
    member.missing && element("p.note", member.missing),
  );
}

const isConnected = (id, own) => own.peers?.find((peer) => peer.id === id)?.connected;

function roleOf({ id, report, learner, admin }, own) {
  if (!report) {
    if (!isConnected(id, own)) return ["bad", "not connected"];
    if (admin) return ["warn", "no report"];
    return id === own.leader ? ROLES.leader : ["", "connected"];
  }
  if (learner && report.state === "follower") return ["", "learner, no vote"];
  if (report.groups && report.state in ROLES) {
    return [countLed(report) ? "good" : "", `leads ${countLed(report)} of ${report.groups.length} groups`];
  }
  if (report.state === "follower" && !report.leader) return ["warn", "waiting for a leader"];
  return ROLES[report.state] ?? ["bad", report.state];
}

function* factsOf(report) {
  const { memory, disk } = report;
  const usage = (text, share) => [[text, meter(share)], share > 0.9 ? "warn" : ""];
  yield ["Running", [`for ${duration(report.uptime_s)}`, element("span.note", `, version ${report.version.split("+")[0]}`)]];
  if (report.groups) yield ["Reads", `from memory in ${report.groups.filter(readsLocally).length} of ${report.groups.length} groups`];
  else if ("grant_remaining_ns" in report) yield ["Reads", readsOf(report)];
  if (report.lease_reads) yield ["Lease hits", hitsOf(report)];
  if (report.counters?.awaited_holder) yield ["Writes", `are waiting for member ${report.counters.awaited_holder}`, "warn"];
  if (!memory) return;
  yield ["Data", ...dataOf(report)];
  if (disk) yield ["Log", [`${bytes(disk.log_bytes)} on disk`, element("span.note", ", used or reserved")]];
  if (disk?.snapshot_bytes) yield ["Snapshots", `${bytes(disk.snapshot_bytes)} on disk`];
  yield ["Memory", ...usage(`process uses ${bytes(memory.resident_bytes)} of ${bytes(memory.limit_bytes)}`, memory.resident_bytes / memory.limit_bytes)];
  if (disk) {
    const full = 1 - disk.free_bytes / disk.size_bytes;
    yield ["Disk", ...usage(`${Math.round(100 * full)}% full, ${bytes(disk.free_bytes)} free`, full)];
  }
  for (const [file, expiry] of Object.entries(report.certificates ?? {})) {
    const left = expiry - Date.now() / 1000;
    const when = left > 0 ? `expires in ${duration(left)}` : "has expired";
    yield ["Certificate", `${file.split("/").at(-1)} ${when}`, left < CERTIFICATE_WARNING_S ? "bad" : ""];
  }
}

const readsLocally = (group) => group.lease_remaining_ns || group.grant_remaining_ns;

function readsOf({ state, lease_remaining_ns, grant_remaining_ns }) {
  if (lease_remaining_ns) return "from memory, under the lease";
  if (grant_remaining_ns) return ["from memory, under a grant", element("span.note", "; writes wait for this member")];
  return state === "leader" ? "ask a quorum" : "ask the leader";
}

// Without recent reads, this falls back to the totals. Those of Python include the reads of DynamoDB clients.
function hitsOf({ recent_reads: recent, lease_reads: { python }, worker_reads: workers = {}, redis = {} }) {
  const isRecent = recent && recent.hits + recent.misses > 0;
  const total = (name) => python[name] + (workers[name] ?? 0) + (redis[`lease_${name}`] ?? 0);
  const [hits, misses] = ["hits", "misses"].map((name) => (isRecent ? recent[name] : total(name)));
  if (!hits && !misses) return element("span.note", "no reads counted yet");
  const share = hits / (hits + misses);
  const percentage = hits && misses ? Math.min(99.9, Math.max(0.1, 100 * share)).toFixed(1) : 100 * share; // never rounded to all or none
  const period = isRecent ? " in the last minute" : ` since it started${recent ? ", but none lately" : ""}`;
  return [element("strong", `${percentage}%`), ` of ${counted(hits + misses, "read")}`, element("span.note.line", period), element("div.good", meter(share))];
}

function dataOf(report) {
  const { keys, overdue } = report;
  const held = keys === undefined ? "" : `${counted(keys, "key")}, `;
  const behind = groupsOf(report).reduce((sum, group, number) => sum + Math.max(0, (committedBefore[number] ?? 0) - group.applied_index), 0);
  if (overdue) return [`${held}but this report is late`, "warn"];
  if (behind > 0) return [`${held}${counted(behind, "batch", "batches")} of writes behind`, "warn"];
  return countLeaderless(report) ? [`${held}possibly out of date`, "warn"] : [`${held}up to date`];
}

function showLease(own, leader) {
  const decider = leader ?? own; // members may differ, and only the leader's choice matters
  if (decider.no_lease_reason) return show("lease-now", `Member ${decider.member_id}: ${decider.no_lease_reason}.`);
  if (decider.lease_duration_ns === 0) return show("lease-now", "Leases are switched off in the settings: every read asks a quorum.");
  const now = Date.now();
  const left = leader?.lease_remaining_ns ?? 0;
  const renewals = own.groups ? ", in the first group" : renewalRate(leaseSamples.at(-1)?.leader, leader);
  leaseSamples.push({ at: now, leader, share: left && left / leader.lease_duration_ns });
  while (leaseSamples.length > LEASE_SAMPLES || now - leaseSamples[0].at > 2000 * LEASE_SAMPLES) leaseSamples.shift();
  const unknown = own.leader && !leader && (own.groups || !countLeaderless(own));
  const figure = left
    ? [element("strong.figure", duration(left / 1e9)), ` left on member ${leader.member_id}${renewals}`]
    : [element("strong.figure", unknown ? "Unknown" : "No lease"), unknown && ` here: see the page of member ${own.leader}`];
  show(
    "lease-now",
    element(`p.${left ? "good" : "warn"}`, figure),
    element("div.good", bars([...Array(LEASE_SAMPLES - leaseSamples.length).fill(0), ...leaseSamples.map(({ share }) => share)])),
    element("p.note", "The time left, one bar for each second that this page was open"),
  );
}

function renewalRate(before, now) {
  if (!before || before.term !== now?.term) return "";
  const rate = Math.round((now.counters.lease_renewals - before.counters.lease_renewals) / (now.uptime_s - before.uptime_s));
  return rate > 0 ? `, renewed ${counted(rate, "time")} a second` : "";
}

function showLapses(lapses) {
  show(
    "lapses",
    lapses.length
      ? element("ol", lapses.map(lapseStory))
      : element("p.note", "None on the members that report here, since they started."),
  );
}

function lapseStory({ ago_s, duration_s, holder, next_leader, reason, quorum_reads, group }) {
  const lasted = duration(duration_s);
  let outcome = `No new lease or leader for ${lasted} so far.`;
  if (next_leader && next_leader === holder) outcome = `It had the lease back after ${lasted}.`;
  else if (next_leader) outcome = `After ${lasted}, member ${next_leader} was the leader.`;
  const reads = `Meanwhile ${quorum_reads ? counted(quorum_reads, "read") : "no read"} asked a quorum instead.`;
  const time = new Date(Date.now() - 1000 * ago_s).toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
  const what = `${duration(Math.ceil(ago_s))} ago, ${holder ? `member ${holder}’s` : "the"} lease ended${group === undefined ? "" : ` in group ${group}`}`;
  return element(
    next_leader ? "li" : "li.bad",
    element("p", element("strong", what), element("span.note", ` · ${time}`)),
    element("p", reason),
    element("p.note", `${outcome} ${reads}`),
  );
}
