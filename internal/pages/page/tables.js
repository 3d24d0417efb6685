// The tables of members, groups and keys.

function cell(row, className, ...content) {
  const td = make('td', className, null, ...content);
  row.append(td);
  return td;
}

// bar shows a share as a bar with a text.
function bar(share, text) {
  const fill = make('i');
  fill.style.width = Math.min(100, share * 100).toFixed(1) + '%';
  return make('div', 'bar', null, make('div', 'meter' + (share > 0.999 ? ' full' : ''), null, fill), make('span', '', text));
}

const pill = (state, text) => { const p = make('span', 'pill', text); p.dataset.state = state; return p; };

function stateOf(m, problems, silent, isInView) {
  const h = m.stats && m.stats.hand_over, far = h && h.entries ? ' ' + percent(Math.min(1, h.seen / h.entries)) : '';
  if (m.unreached) return ['bad', 'unreachable'];
  if (m.draining) return ['warn', 'leaving' + far];
  if (silent.has(m.name)) return ['warn', 'unresponsive'];
  if (m.stats && m.stats.state !== 'ready') return ['warn', m.stats.state];
  if (!problems.length) return isInView ? ['good', 'serving'] : ['warn', 'not in view'];
  const state = problems.some(p => p.critical) ? 'bad' : 'warn';
  const ofMembership = problems.find(p => p.kind === 'not-joined' || p.kind === 'no-quorum');
  if (ofMembership) return [state, ofMembership.kind.replace('-', ' ')];
  return [state, problems.length === 1 ? '1 problem' : `${problems.length} problems`];
}

const rate = (n, elapsed) => elapsed ? count(n / elapsed) : '–';
const ratio = c => c && !Number.isNaN(c.hits) ? percent(c.hits) : '–';

// named returns a cell's name with a note, shortened by the style sheet.
function named(name, note) {
  const e = make('div', 'name', null, make('b', '', name), ...(note ? [make('small', '', note)] : []));
  e.title = plain(name + (note ? ' · ' + note : ''));
  return e;
}

// memberRow returns a row that highlights the member on the ring.
function memberRow(name, className) {
  const row = keyed(make('tr', className), name);
  row.addEventListener('mouseenter', () => showRing(name));
  row.addEventListener('mouseleave', () => showRing(''));
  return row;
}

// showMembers lists the members and the lost ones. counted maps a member's name to what it has
// counted lately.
function showMembers(doc, report, silent, counted, elapsed, now) {
  const most = Math.max(...doc.members.map(m => m.share || 0), 1e-4);
  const inView = new Set(doc.view?.members);
  const rows = doc.members.map(m => {
    const row = memberRow(m.name), c = counted.get(m.name);
    const note = [m.http_addr, m.zone ? 'zone ' + m.zone : '', m.weight > 1 ? 'weight ' + m.weight : ''].filter(Boolean).join(' · ');
    cell(row, '', named(m.name, (m.name === doc.self ? 'this member · ' : '') + note));
    cell(row, '', pill(...stateOf(m, ownProblemsOf(report, m.name), silent, inView.has(m.name))));
    cell(row, 'more', bar((m.share || 0) / most, percent(m.share || 0)));
    cell(row, 'num some', c ? rate(c.total, elapsed) : '–');
    cell(row, 'num', ratio(idleTotals()?.members.get(m.name) || c));
    cell(row, 'num more' + (c?.failed ? ' failing' : ''), c ? rate(c.failed, elapsed) : '–');
    cell(row, 'num most', c ? rate(c.loads, elapsed) : '–');
    cell(row, 'num more', c ? seconds(quantile(0.99, c.buckets, past.bounds)) : '–');
    cell(row, 'num most', c && c.writeBuckets.length ? rate(c.writes, elapsed) : '–');
    cell(row, 'num more', c ? count(c.entries) : '–');
    cell(row, 'more', c && c.budget ? bar(c.held / c.budget, bytes(c.held)) : '–');
    cell(row, 'num most', m.stats ? bytes(m.stats.memory_bytes) : '–');
    return {name: m.name, row};
  });
  for (const m of doc.lost || []) {
    const row = memberRow(m.name, 'lost');
    cell(row, '', named(m.name, m.addr));
    cell(row, '', pill('bad', 'lost'));
    cell(row, 'why', `${duration((now - Date.parse(m.since)) / 1000)} ago: ${plain(m.reason)}`).colSpan = 10;
    rows.push({name: m.name, row});
  }
  fill('members', rows.sort((a, b) => byName(a.name, b.name)).map(r => r.row));
}

// showGroups lists the groups. counted maps a group's name to what all members have counted lately.
function showGroups(counted, elapsed) {
  const rows = [...counted].sort(([a], [b]) => byName(a, b)).map(([name, c]) => {
    const row = keyed(make('tr'), name);
    cell(row, '', named(name));
    cell(row, 'num', rate(c.total, elapsed));
    cell(row, 'num', ratio(idleTotals()?.groups.get(name) || c));
    cell(row, 'num' + (c.failed > 0 ? ' failing' : ''), rate(c.failed, elapsed));
    cell(row, 'num more', rate(c.loads, elapsed));
    cell(row, 'num most' + (c.errors > 0 ? ' failing' : ''), rate(c.errors, elapsed));
    cell(row, 'num most', rate(c.evictions, elapsed));
    cell(row, 'num most', rate(c.writes, elapsed));
    cell(row, 'num most', rate(c.revocations, elapsed));
    cell(row, 'num some', count(c.entries));
    cell(row, 'more', bar(c.budget ? c.held / c.budget : 0, `${bytes(c.held)} of ${bytes(c.budget)}`));
    return row;
  });
  fill('groups', rows.length ? rows : [nothing(11, 'There are no groups yet.')]);
}

// showDownloads lists the groups of objects. all has what each member has counted since it began.
function showDownloads(counted, elapsed, all) {
  const rows = [...counted].filter(([, c]) => c.objects).sort(([a], [b]) => byName(a, b)).map(([name, c]) => {
    const row = keyed(make('tr'), name), total = new Counters();
    for (const m of all.values()) if (m.groups.has(name)) total.add(m.groups.get(name));
    cell(row, '', named(name));
    cell(row, 'num', elapsed ? bytes(c.sent / elapsed) : '–');
    cell(row, 'num', count(total.total));
    cell(row, 'num some', ratio(total));
    cell(row, 'num more', bytes(total.sent));
    cell(row, 'num' + (c.failedDownloads > 0 ? ' failing' : ''), count(total.failedDownloads));
    return row;
  });
  $('objects').hidden = !rows.length;
  fill('downloads', rows);
}

// showMisses lists the caches of package memo with the causes of their misses, the commonest first.
function showMisses(counted, all) {
  const rows = [...counted].filter(([, c]) => c.misses.size).sort(([a], [b]) => byName(a, b)).map(([name]) => {
    const row = keyed(make('tr'), name), total = new Counters();
    for (const m of all.values()) if (m.groups.has(name)) total.add(m.groups.get(name));
    const causes = [...total.misses].filter(([, n]) => n > 0).sort(([, a], [, b]) => b - a);
    cell(row, '', named(name));
    cell(row, 'num', count(sum([...total.misses.values()])));
    cell(row, 'why', causes.map(([cause, n]) => `${plain(cause).replace('-', ' ')} ${count(n)}`).join(', ') || '–');
    return row;
  });
  $('causes').hidden = !rows.length;
  fill('misses', rows);
}

function nothing(columns, text) {
  const row = make('tr');
  cell(row, 'muted', text).colSpan = columns;
  return row;
}

const keysShown = 8;

// hotKeyOf returns a button that looks a hot key up. A mask is no key, so it is no button.
function hotKeyOf(k) {
  if (k.secret) {
    const mask = make('span', 'key masked', k.key);
    mask.title = 'Masked, because the group has no origin. To see the key, run: p2pcache hot';
    mask.addEventListener('click', clearLookup);
    return mask;
  }
  const button = make('button', 'key', k.key || '(empty)');
  button.type = 'button';
  button.title = plain(k.key);
  button.addEventListener('click', () => lookUpKey(k));
  return button;
}

// showHot lists hot keys.
function showHot(doc) {
  const rows = (keys, value) => keys.slice(0, keysShown).map(k => {
    const row = keyed(make('tr'), k.group, k.key, k.key_base64);
    cell(row, '', hotKeyOf(k));
    cell(row, 'muted', named(k.group));
    cell(row, 'num', value(k));
    return row;
  });
  const requested = rows(doc.requested, k => count(k.gets / Math.max(1, doc.seconds))), largest = rows(doc.largest, k => bytes(k.bytes));
  showPeriod('#hotPeriod', lastSeconds(doc.seconds));
  fill('requested', requested.length ? requested : [nothing(3, 'No keys were requested recently.')]);
  fill('largest', largest.length ? largest : [nothing(3, 'The cache is empty.')]);
}

const settingTexts = {
  'ttl': v => v.ttl_ns ? `ttl ${(v.ttl_ns / 1e9).toLocaleString('en')} s` : 'no ttl',
  'replicas': v => `replicas ${v.replicas}`,
  'max-value': v => `max-value ${bytes(v.max_value_bytes)}`,
  'objects': v => v.objects ? 'holds objects' : 'holds values',
};

const differencesShown = 20;

// showDifferences lists the groups that differ, with a row for each set of members that agree.
function showDifferences(groups) {
  const rows = groups.slice(0, differencesShown).flatMap(g => {
    const line = (set, settings) => {
      const row = keyed(make('tr'), g.name), more = set.count - set.members.length;
      cell(row, '', named(g.name));
      cell(row, '', plain(set.members.toSorted(byName).join(', ')) + (more ? ` and ${more} more` : ''));
      cell(row, '', settings);
      return row;
    };
    const texts = v => g.differs.filter(name => settingTexts[name]).map(name => settingTexts[name](v)).join(', ');
    return [...g.variants.map(v => line(v, texts(v) || 'present')), ...(g.missing ? [line(g.missing, pill('warn', 'missing'))] : [])];
  });
  if (groups.length > differencesShown) rows.push(nothing(3, `And ${groups.length - differencesShown} more: see p2pcache groups.`));
  $('differing').hidden = !groups.length;
  fill('differences', rows);
}
