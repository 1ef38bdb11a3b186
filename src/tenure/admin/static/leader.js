// Asks the other members who leads, when the member that served the page no longer answers.

const TIMEOUT_MS = 1500;

// `group` is that member's last answer, if any. Resolves to one member's { member_id, leader }, or to undefined if this
// browser can reach none.
export async function askForLeader(group) {
  const others = group?.members?.filter(({ page }) => page && !page.includes("[")) ?? []; // the security policy cannot allow IPv6
  const answers = (await Promise.all(others.map(askMember))).filter(Boolean);
  // A member that has missed an election still names the former leader.
  return answers.find(({ member_id, leader }) => leader === member_id) ?? answers.find(({ leader }) => leader) ?? answers[0];
}

const askMember = ({ id, page }) =>
  fetch(`${page}page/leader`, { signal: AbortSignal.timeout(TIMEOUT_MS) })
    .then((response) => response.json())
    .then((answer) => answer.member_id === id && answer) // from here, the address may lead to another member
    .catch(() => null);
