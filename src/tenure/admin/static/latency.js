// The members' latency histograms, added up and drawn on one logarithmic scale.

import { bars, byId, counted, duration, element, percent, show, styled } from "./elements.js";

const KINDS = [
  ["lease_read", "Lease read", (count) => `${counted(count, "test read")} of the lease; real ones are not timed, to keep them fast`],
  ["quorum_read", "Quorum read", (count) => `${counted(count, "read")} that waited for a majority to confirm the leader`],
  ["write", "Write", (count) => `${counted(count, "batch", "batches")} of writes, until a majority had stored them`],
  ["log_write", "Disk", (count) => `${counted(count, "write")} to a member’s own log file`],
];
// The upper bounds of all buckets in nanoseconds: 10, 20, 50, 100 and so on.
const SCALE = Array.from({ length: 29 }, (_, step) => Number(`${"125"[step % 3]}e${1 + Math.floor(step / 3)}`));
const MARKS = [1e2, 1e4, 1e6, 1e8];
const firstReports = new Map();

export function showLatencies(reports) {
  const measured = reports.filter((report) => report.histograms);
  for (const report of measured) {
    if (!firstReports.has(runOf(report))) firstReports.set(runOf(report), report);
  }
  show("latencies", KINDS.map(([kind, name, describe]) => chart(name, describe, addUp(measured, kind))));
}

const runOf = (report) => `${report.member_id} ${report.started_ns}`;

function addUp(reports, kind) {
  const sums = SCALE.map(() => 0);
  for (const report of reports) {
    const { bounds_ns, counts } = report.histograms[kind];
    const before = byId("period").value === "page" ? firstReports.get(runOf(report)).histograms[kind].counts : [];
    const first = SCALE.indexOf(bounds_ns[0]);
    counts.forEach((count, bucket) => (sums[first + bucket] += count - (before[bucket] ?? 0)));
  }
  return sums;
}

// A histogram gives only the bucket of a percentile, so show that bucket's bound.
function boundAt(counts, rank) {
  let seen = 0;
  const bucket = counts.findIndex((count) => (seen += count) >= rank);
  const [word, bound] = bucket < SCALE.length - 1 ? ["within ", SCALE[bucket]] : ["beyond ", SCALE.at(-2)];
  return element("span", word, element("strong", duration(bound / 1e9)));
}

function chart(name, describe, counts) {
  const total = counts.reduce((sum, count) => sum + count);
  const tallest = Math.max(...counts);
  const summary = total ? ["half ", boundAt(counts, total / 2), ", 99% ", boundAt(counts, total * 0.99)] : "none yet";
  const mark = (ns) => styled(element("span", duration(ns / 1e9)), { left: percent((SCALE.indexOf(ns) + 1) / SCALE.length) });
  return element(
    "article",
    element("div.spread", element("h3", name), element("p", summary)),
    element("p.note", describe(total)),
    total && [bars(counts.map((count) => count && Math.max(0.06, count / tallest))), element("div.axis", MARKS.map(mark))],
  );
}
