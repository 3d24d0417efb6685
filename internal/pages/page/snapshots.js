// What has become of the snapshots, and whom slow writes have waited for.

// shownFor says for how many seconds the end of a snapshot stays at the top. One that was dropped
// stays as long as a lost member.
const shownFor = {restored: 300, dropped: 3600};

const sampled = sample => listed(sample.first || [], sample.count);

// restoreAdvice names the member only if that is safe to paste into a shell.
function restoreAdvice({count, first: [name]}) {
  const one = count === 1, argument = one && /^\w[\w.:@-]*$/.test(name) ? name : 'NAME';
  return {
    note: true, text: `If ${one ? 'that' : 'such a'} member or its snapshot will not come back, run `,
    command: 'p2pcache members forget --restore ' + argument,
    after: '. Invalidated or overwritten values may then reappear.',
  };
}

// describeSnapshots returns the item for the snapshots that are in one state.
function describeSnapshots(s) {
  const ago = duration(s.age_seconds), progress = `${count(s.restored)} of ${count(s.entries)} entries`;
  const [state, what] = {
    waiting: ['warn', s.waiting_for.count ? 'are waiting for ' + sampled(s.waiting_for) : 'are waiting to be restored'],
    dropped: ['warn', `were dropped ${ago} ago`],
    restoring: ['good', `are being restored: ${progress}`],
    restored: ['good', `were restored ${ago} ago: ${progress}`],
  }[s.state];
  const [reason] = s.reasons.first || [];
  const more = s.reasons.count > 1 ? ' See p2pcache stats for more.' : '';
  const details = [
    ...(reason ? [{note: true, text: `${state === 'good' ? 'Note' : 'Reason'}: ${reason}.${more}`}] : []),
    ...(s.waiting_for.count ? [restoreAdvice(s.waiting_for)] : []),
  ];
  const text = `of ${sampled(s.groups)} on ${sampled(s.members)} ${what}`;
  const clause = s.state === 'waiting' ? problemClauses.get('snapshot-stuck') : '';
  return {state, name: 'Snapshots', text, details, clause};
}

const recentSnapshots = doc => (doc?.snapshots || []).filter(s => !(s.age_seconds > shownFor[s.state]));

// slowWritesProblem returns an item for the top if writes were slow just now. It names only the
// member with the most waits, because the others have often waited for that one themselves.
function slowWritesProblem(doc) {
  const [most, ...others] = (doc?.slow_writes || []).filter(w => w.age_seconds < 30).sort((a, b) => b.count - a.count);
  if (!most) return [];
  const text = `were slow in the last 30 s: they waited ${others.length ? 'mostly ' : ''}for ${most.member}`;
  return [{state: 'warn', name: 'Writes', text}];
}

function showSlowWrites(doc) {
  const all = doc.slow_writes || [];
  $('slow').hidden = !all.length;
  setItems('slowWrites', all.map(w => {
    const often = w.count === 1 ? 'once, for' : `${count(w.count)} times, for up to`;
    const text = `${often} ${seconds(w.longest_seconds)}, most recently ${duration(w.age_seconds)} ago`;
    return {name: w.member, text: text + (w.reason ? ': ' + w.reason : '')};
  }), 3);
}
