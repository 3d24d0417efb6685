// The SQL caches of programs that use package sqlcache.

// sqlCachesOf lists the SQL caches of all members, each with the name of its member.
const sqlCachesOf = cluster => (cluster?.members || []).flatMap(m => (m.stats?.sql_caches || []).map(c => ({...c, member: m.name})));

const queriesOf = c => c.hits + c.misses + c.passed;
const timeSaved = s => s < 60 ? seconds(s) : duration(s);

// showSQLTotals shows what the caches of all members have counted since they were created.
function showSQLTotals(cluster) {
  const caches = sqlCachesOf(cluster);
  $('sql').hidden = !caches.length;
  const total = field => sum(caches.map(c => c[field]));
  const queries = sum(caches.map(queriesOf));
  setText('sqlHits', queries ? percent(total('hits') / queries) : '–');
  setText('sqlQueries', count(queries));
  setText('sqlSaved', timeSaved(total('saved_seconds')));
  setText('sqlUnconfirmed', count(total('unconfirmed_writes')));
  const verified = total('equal_results') + total('races') + total('wrong_results');
  $('sqlWrongNow').hidden = !verified;
  $('sqlWrongNow').classList.toggle('failing', total('wrong_results') > 0);
  setText('sqlWrong', count(total('wrong_results')));
  setText('sqlVerified', count(verified));

  const uncached = new Map();
  for (const [reason, n] of caches.flatMap(c => Object.entries(c.uncached || {}))) uncached.set(reason, (uncached.get(reason) || 0) + n);
  const reasons = [...uncached].filter(([, n]) => n > 0).sort(([, a], [, b]) => b - a);
  $('sqlReasons').hidden = !reasons.length;
  setText('sqlReasons', 'Not cached: ' + reasons.map(([reason, n]) => `${reason.replaceAll('-', ' ')} ${count(n)}`).join(', '));
}

// briefSQL leaves out the middle of a long text, which is mostly a list of columns.
function briefSQL(sql) {
  const head = 60, tail = 140, letters = [...sql];
  return letters.length <= head + tail ? sql : letters.slice(0, head).join('') + ' … ' + letters.slice(-tail).join('');
}

// sqlText shows a statement in brief, and more of it as a tooltip.
function sqlText(statement) {
  const sql = statement.replace(/\s+/g, ' '), text = make('div', 'text', briefSQL(sql));
  text.title = plain(brief(sql, 4000));
  return text;
}

// showSQLHints lists the hints of /debug/sql.
function showSQLHints(hints) {
  fill('sqlHints', hints.map(hint => make('p', 'why', 'Hint: ' + brief(hint, 1000))));
}

// showStatements lists the statements of /debug/sql. The reason is below its statement, where a
// narrow screen has room for it too.
function showStatements(statements) {
  const hasSeveralCaches = new Set(statements.map(s => s.group)).size > 1;
  const rows = statements.map(s => {
    const row = keyed(make('tr'), s.group, s.sql);
    const notes = [hasSeveralCaches && `Cache: ${s.group}`, s.reason && `Not cached: ${s.reason}`].filter(Boolean);
    cell(row, 'why', sqlText(s.sql), ...notes.map(note => make('div', 'muted', brief(note))));
    cell(row, 'num some', count(queriesOf(s)));
    cell(row, 'num more', count(s.hits));
    cell(row, 'num', queriesOf(s) ? percent(s.hits / queriesOf(s)) : '–');
    cell(row, 'num', timeSaved(s.saved_seconds));
    return row;
  });
  fill('statements', rows.length ? rows : [nothing(5, 'No queries have run yet.')]);
}
