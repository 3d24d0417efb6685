// The problems that the members report, as items for the health banner.

// problemClauses complete the headline "All 3 members are up, but ...".
const problemClauses = new Map(Object.entries({
  'not-joined': 'a member has not joined the cluster',
  'invalid-seed': 'a seed is invalid',
  'gossip-rejected': 'another process may be failing to join',
  'no-quorum': 'the quorum is lost',
  'wire-version': 'members have different wire versions',
  'certificate-expiring': 'a certificate needs attention',
  'origin-failing': 'the origin is failing',
  'reload-failed': 'a configuration reload has failed',
  'restart-required': 'a configuration change needs a restart',
  'database-lagging': 'a database is down or lagging',
  'triggers-lost': 'a table has lost its triggers',
  'link-cut': 'some members cannot reach each other',
  'unencrypted': 'some traffic cannot be encrypted',
  'zone-too-small': 'a zone is too small',
  'drain-timeout-short': 'a shutdown may drop entries',
  'snapshot-stuck': 'snapshots are not restored yet',
  'invalidations-failing': 'invalidations are failing',
  'unreachable': 'a member is unreachable',
  'address-lost': 'a member has lost its address',
  'sql-cache-bypassed': 'the SQL cache is bypassed',
  'sql-instance-unreachable': 'an instance of the SQL cache is unreachable',
  'sql-wrong-result': 'a cached SQL result was wrong',
}));

// reportOf returns the document that has the members' problems. The counters cover only the first
// members of a large cluster.
function reportOf(cluster, safety) {
  const isPartial = cluster?.members.length > mostAsked;
  return (isPartial && safety?.problems ? safety : cluster) || {};
}

// ownProblemsOf returns the problems that a member has.
const ownProblemsOf = (report, member) => (report.problems || []).filter(p => p.members.includes(member));

function describeProblem(p) {
  const others = (p.other_messages || []).map(other => ({note: true, text: `On ${other.member}: ${other.text}`}));
  const remedy = p.remedy ? [{note: true, text: 'Remedy: ' + p.remedy}] : [];
  return {
    state: p.critical ? 'bad' : 'warn', severity: p.critical ? 'critical' : 'warning', kind: p.kind,
    name: listed(p.members) + ':', text: p.message, details: [...others, ...remedy],
    clause: problemClauses.get(p.kind) || 'a member reports a problem',
  };
}
