// Asks the node what its members count, and shows what was counted in the last seconds.

// The list of members costs a node next to nothing. What all members count costs more the more
// there are, so it is asked for less often in large clusters.
// A node asks 128 members at most.
const healthEvery = 1000, mostAsked = 128;
const numbersEvery = members => Math.max(1000, Math.min(members, mostAsked) * 80);
const safeEvery = members => Math.max(1000, Math.min(members, mostAsked) * 160);
const hotEvery = members => 10 * numbersEvery(members);

const view = {
  paused: false, self: '', skew: 0, answered: Date.now(), outage: null, failing: new Set(),
  ring: null, cluster: null, silent: new Map(), before: null, members: new Map(), groups: new Map(), elapsed: 0, differing: [],
  safe: null, recent: [],
};

// All URLs are relative, so that the page works under any path prefix. That needs a slash at the end
// of the page's own URL.
if (!location.pathname.endsWith('/')) {
  const url = new URL(document.URL);
  url.pathname += '/';
  history.replaceState(null, '', url);
}

// fetch rejects relative URLs if the page's URL has a password. The browser remembers the login.
if (new URL(document.baseURI).password) location.replace(location.origin + location.pathname);

// ask returns the JSON at a path of the node. It also learns how far the node's clock is ahead.
async function ask(path, timeout) {
  const reply = await fetch(path, {cache: 'no-store', signal: AbortSignal.timeout(timeout)});
  if (!reply.ok) throw new Error(await errorOf(reply), {cause: reply.status});
  const date = Date.parse(reply.headers.get('Date'));
  if (date && Math.abs(date - Date.now() - view.skew) > 1500) view.skew = date - Date.now();
  return reply.json();
}

const report = () => reportOf(view.cluster, view.safe?.doc);
const nodeTime = () => Date.now() + view.skew;

// count tallies a cluster's counters by member and by group.
function countersOf(doc) {
  const all = new Map();
  for (const m of doc.members) if (m.stats) all.set(m.name, {uptime: m.stats.uptime_seconds, groups: new Map(m.stats.groups.map(g => [g.name, Counters.ofGroup(g)]))});
  return all;
}

// totalsOf adds up what was counted since each member started: in all, by member and by group.
function totalsOf(members) {
  const totals = {all: new Counters(), members: new Map(), groups: new Map()};
  const addTo = (sums, name, counters) => sums.set(name, (sums.get(name) || new Counters()).add(counters));
  for (const [name, m] of members) {
    for (const [group, counters] of m.groups) {
      totals.all.add(counters);
      addTo(totals.members, name, counters);
      addTo(totals.groups, group, counters);
    }
  }
  return totals;
}

// intervalBetween returns what was counted between two results of countersOf: in all, and by member
// and group. A group that is new, or whose member has restarted, has counted nothing.
function intervalBetween(before, now, elapsed) {
  const interval = {seconds: elapsed, total: new Counters(), members: new Map()};
  for (const [name, m] of now) {
    const was = before?.get(name), groups = new Map();
    for (const [group, counters] of m.groups) {
      const known = was && was.uptime <= m.uptime && was.groups.get(group);
      groups.set(group, counters.since(known || counters));
      interval.total.add(groups.get(group));
    }
    interval.members.set(name, groups);
  }
  return interval;
}

// addInterval keeps the newest intervals that together come closest to a slot of the charts.
function addInterval(interval) {
  const recent = view.recent, distance = list => Math.abs(sum(list.map(i => i.seconds)) - slotSeconds);
  recent.push(interval);
  while (recent.length > 1 && distance(recent.slice(1)) <= distance(recent)) recent.shift();
}

// recentOf adds up what a member has counted in a group. What it holds is as it is now.
function recentOf(name, group, now) {
  const counted = new Counters();
  for (const interval of view.recent) counted.add(interval.members.get(name)?.get(group) || new Counters());
  return Object.assign(counted, {held: now.held, budget: now.budget, entries: now.entries});
}

// compare computes what was counted recently: in all, by member and by group. The figures, the
// tables and the ends of the charts thus have the same period.
function compare(doc) {
  const now = countersOf(doc), before = view.before, elapsed = before ? (doc.unix_ms - before.at) / 1000 : 0;
  if (before && elapsed <= 0) return; // the same answer again
  const interval = intervalBetween(before?.all, now, elapsed);
  addInterval(interval);
  view.members = new Map(); view.groups = new Map();
  for (const [name, m] of now) {
    const member = new Counters();
    for (const [group, counters] of m.groups) {
      const counted = recentOf(name, group, counters);
      member.add(counted);
      if (!view.groups.has(group)) view.groups.set(group, new Counters());
      view.groups.get(group).add(counted);
    }
    view.members.set(name, member);
  }
  view.before = {at: doc.unix_ms, all: now};
  view.elapsed = sum(view.recent.map(i => i.seconds));
  past.totals = totalsOf(now);
  past.latest = {seconds: view.elapsed, counted: view.recent.reduce((all, i) => all.add(i.total), new Counters())};
  if (elapsed) remember(doc.unix_ms, elapsed, interval.total);
  showNumbers();
}

// showCluster shows the counters together with the members of now, which may be newer.
function showCluster() {
  if (!view.cluster || !view.ring) return;
  const known = new Map(view.cluster.members.map(m => [m.name, m]));
  const doc = {...view.ring, members: view.ring.members.map(m => ({...known.get(m.name), ...m}))};
  showMembers(doc, report(), view.silent, view.members, view.elapsed, nodeTime());
  showGroups(view.groups, view.elapsed);
  showPeriod('.of-table', [lastSeconds(view.elapsed), idleTotals() && 'hit ratio since the start'].filter(Boolean).join(' · '));
  showMisses(view.groups, view.before.all);
  showDownloads(view.groups, view.elapsed, view.before.all);
  Object.assign(ringView, {self: view.self, members: view.cluster.members, arcs: view.cluster.arcs, silent: view.silent});
  showRing();
}

function showSelf(doc) {
  const me = doc.members.find(m => m.name === doc.self), stats = me && me.stats;
  setText('build', stats ? `· ${stats.version}, up ${duration(stats.uptime_seconds)}` + (stats.state === 'ready' ? '' : ' · ' + stats.state) : '');
  const names = [...view.groups.keys()].sort(byName), select = $('group');
  if ([...select.options].map(o => o.value).join('\n') === names.join('\n')) return;
  const chosen = select.value;
  select.replaceChildren(...names.map(name => { const o = make('option', '', name); o.value = name; return o; }));
  if (names.includes(chosen)) select.value = chosen;
  else if (chosen) clearLookup();
}

const eventState = {joined: 'good', draining: 'warn', left: 'wait', lost: 'bad'};

function showEvents(events) {
  const lines = events.toReversed().map(e => {
    const time = make('time', '', clock(e.unix_ms - view.skew));
    time.dateTime = new Date(e.unix_ms).toISOString();
    const kind = pill(eventState[e.kind] || 'wait', e.kind === 'draining' ? 'leaving' : e.kind);
    return keyed(make('li', '', null, time, named(e.member), kind), e.number, e.unix_ms);
  });
  fill('events', lines.length ? lines : [make('li', 'muted', 'None since this member started.')]);
}

async function askHealth() {
  view.ring = await ask('debug/ring', 4000);
  view.self = view.ring.self;
  view.answered = Date.now();
  view.outage = null;
  setText('self', view.self);
  document.body.classList.remove('gone');
  showHealth(view.ring, view.cluster, report(), view.silent, view.differing, nodeTime());
  showVerdict();
  showView(view.ring);
  showCluster();
  return healthEvery;
}

async function askNumbers() {
  const asked = Date.now();
  if (asked - (view.numbersAt || 0) > 15_000) loadHistory(await ask('debug/history', 10_000)); // at first, and after a pause
  const doc = await ask('debug/cluster', 10_000);
  view.numbersAt = Date.now();
  past.now = doc.unix_ms;
  past.events = doc.events;
  past.bounds = (doc.members.find(m => m.stats && m.stats.bucket_seconds) || {stats: {}}).stats.bucket_seconds || past.bounds;
  view.silent = new Map(doc.members.filter(m => m.error && !m.error.startsWith('not asked')).map(m => [m.name, m.error]));
  view.cluster = doc;
  compare(doc);
  showCharts();
  showCluster();
  showSelf(doc);
  showEncryption(doc);
  showSlowWrites(doc);
  showSQLTotals(doc);
  showDatabases(doc);
  if (view.ring && !view.outage) showHealth(view.ring, doc, report(), view.silent, view.differing, nodeTime());
  showEvents(doc.events);
  return numbersEvery(doc.members.length) - (Date.now() - asked);
}

// membership changes whenever a member comes, goes, or begins to leave.
const membership = () => JSON.stringify(view.ring.members.map(m => [m.name, m.draining, m.unreached]));

// verdictIsCurrent reports whether the last answer of /debug/safe is about the present members, and
// is not overdue by more than grace.
const verdictIsCurrent = grace => view.safe?.membership === membership() &&
  Date.now() - view.safe.at < safeEvery(view.ring.members.length) + grace;

// showVerdict never leaves a yes standing that may be out of date. A no does no harm.
function showVerdict() {
  if (view.outage) showSafeUnknown(view.outage.headline + '.');
  else if (view.paused) showSafeUnknown('The dashboard is paused.');
  else if (!view.ring || !view.safe || view.safe.doc.safe && !verdictIsCurrent(3000)) showSafeUnknown('Waiting for a response.');
  else showSafe(view.safe.doc, view.ring.members.length);
}

async function askSafe() {
  if (!view.ring) return 0;
  if (!verdictIsCurrent(0)) {
    view.safe = {membership: membership(), doc: await ask('debug/safe', 10_000), at: Date.now()};
    showVerdict();
  }
  return healthEvery;
}

async function askHot() {
  showHot(await ask('debug/hot', 10_000));
  return hotEvery(view.ring ? view.ring.members.length : 1);
}

async function askSQL() {
  if (!sqlCachesOf(view.cluster).length && !databasesOf(view.cluster).length) return healthEvery;
  const doc = await ask('debug/sql', 10_000);
  showStatements(doc.statements);
  showSQLHints(doc.hints || []);
  showReloads(doc.queries || []);
  return hotEvery(view.cluster.members.length);
}

async function askGroups() {
  view.differing = (await ask('debug/groups?differing', 10_000)).groups;
  showDifferences(view.differing);
  return hotEvery(view.ring ? view.ring.members.length : 1);
}

// repeat asks again and again, as long as the page is looked at. An ask returns how long to wait.
async function repeat(what, failed = () => {}) {
  let pause = 1000;
  if (!view.paused && !document.hidden) {
    try {
      pause = await what();
      view.failing.delete(what);
    } catch (e) {
      view.failing.add(what);
      failed(e);
    }
    showLive();
  }
  setTimeout(repeat, Math.max(200, pause), what, failed);
}

// showLive says "Live" only while every part of the page gets its data.
function showLive() {
  const text = view.paused ? 'Paused' : view.outage?.short || (view.failing.size ? 'Partly stale' : 'Live');
  setText('pauseText', text);
  $('pause').classList.toggle('live', text === 'Live');
}

function noAnswer(e) {
  view.outage = outageOf(e, view.self || 'this member');
  showGone(view.self, view.answered, view.outage);
  noVerdict();
}

function noVerdict() {
  view.safe = null;
  showVerdict();
}

$('pause').addEventListener('click', () => {
  view.paused = !view.paused;
  $('pause').setAttribute('aria-pressed', view.paused);
  showLive();
  showVerdict();
});
document.addEventListener('visibilitychange', showVerdict); // a hidden page asks nothing

const themes = [['', 'system', '◐'], ['light', 'light', '☀'], ['dark', 'dark', '☾']];
function setTheme(i) {
  const [name, text, sign] = themes[i];
  if (name) document.documentElement.dataset.theme = name; else delete document.documentElement.dataset.theme;
  $('theme').textContent = sign;
  $('theme').setAttribute('aria-label', 'Theme: ' + text);
  $('theme').dataset.index = i;
  try { localStorage.setItem('p2pcache-theme', name); } catch { /* not allowed: not remembered */ }
}
$('theme').addEventListener('click', () => setTheme((Number($('theme').dataset.index) + 1) % themes.length));
let saved = '';
try { saved = localStorage.getItem('p2pcache-theme') || ''; } catch { /* not allowed */ }
setTheme(Math.max(0, themes.findIndex(([name]) => name === saved)));

document.addEventListener('keydown', e => {
  if (e.key === '/' && !/^(INPUT|SELECT|TEXTAREA)$/.test(document.activeElement.tagName) && !e.ctrlKey && !e.metaKey) { e.preventDefault(); $('key').focus(); }
});
showNumbers();
repeat(askHealth, noAnswer);
repeat(askNumbers);
repeat(askSafe, noVerdict);
repeat(askHot);
repeat(askSQL);
repeat(askGroups);
