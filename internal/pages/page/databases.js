// The PostgreSQL databases of programs that use package pgmemo.

const databasesShown = 20;

// databasesOf lists the databases of all members. Each has the lag of the member that is closest to
// its limit, and the resets of all.
function databasesOf(cluster) {
  const all = new Map(), used = d => d.lag_seconds / d.max_lag_seconds || 0;
  for (const m of cluster?.members || []) {
    for (const own of m.stats?.databases || []) {
      const known = all.get(own.name), here = {...own, member: m.name};
      const worst = known && used(known) >= used(here) ? known : here;
      all.set(own.name, {...worst, used: used(worst), resets: own.resets + (known?.resets || 0)});
    }
  }
  return [...all.values()].sort((a, b) => (b.used > 1) - (a.used > 1) || byName(a.name, b.name));
}

const lagText = s => s < 60 ? Number(s.toFixed(s < 10 ? 2 : 0)) + ' s' : duration(s);

function showDatabases(cluster) {
  const all = databasesOf(cluster);
  const rows = all.slice(0, databasesShown).map(d => {
    const row = keyed(make('tr'), d.name), isBehind = d.used > 1;
    cell(row, '', named(d.name));
    cell(row, '', isBehind ? pill('bad', 'behind') : pill('good', 'current'));
    cell(row, isBehind ? 'lag failing' : 'lag', bar(d.used, `${lagText(d.lag_seconds)} of ${lagText(d.max_lag_seconds)}`));
    cell(row, 'more', named(d.member));
    cell(row, 'num', count(d.resets));
    return row;
  });
  if (all.length > databasesShown) rows.push(nothing(5, `And ${all.length - databasesShown} more: see p2pcache stats --json.`));
  $('postgres').hidden = !all.length;
  fill('databases', rows);
}

// showReloads lists the queries of /debug/sql.
function showReloads(queries) {
  const hasSeveralDatabases = new Set(queries.map(q => q.database)).size > 1;
  const rows = queries.map(q => {
    const row = keyed(make('tr'), q.database, q.sql), notes = hasSeveralDatabases ? [make('div', 'muted', brief('Database: ' + q.database))] : [];
    cell(row, 'why', sqlText(q.sql), ...notes);
    cell(row, 'num', count(q.reloads));
    cell(row, 'num', count(q.runs));
    return row;
  });
  fill('reloads', rows.length ? rows : [nothing(3, 'No queries have run yet.')]);
}
