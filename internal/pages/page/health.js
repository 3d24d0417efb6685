// The health banner. The member list is enough to show who is lost or leaving, and a member returns
// that list at once even if others are unresponsive.

const signs = {good: 'M7.5 12.5l3 3 6-7', warn: 'M12 6.5v7M12 17v.5', bad: 'M8 8l8 8M16 8l-8 8', wait: 'M8 12h8'};

// reasonOf says in plain words why a member did not answer another one.
const reasonOf = error => /deadline|timeout/i.test(error) ? 'timed out after 1 s' : error.split(': ').at(-1);

// problemsOf lists what is wrong with members as {state, name, text}, the worst first. silent maps
// the members that did not answer to the reason.
function problemsOf(doc, silent, now) {
  const lost = (doc.lost || []).map(m => ({state: 'bad', name: m.name, text: `lost ${duration((now - Date.parse(m.since)) / 1000)} ago: ${m.reason}`}));
  const cut = doc.members.filter(m => m.unreached).map(m => ({state: 'bad', name: m.name, kind: 'unreachable', text: 'is unreachable at its advertised address, so it caches nothing'}));
  const mute = doc.members.filter(m => !m.unreached && silent.has(m.name)).map(m => ({state: 'warn', name: m.name, text: 'is unresponsive: ' + reasonOf(silent.get(m.name))}));
  const leaving = doc.members.filter(m => m.draining && !m.unreached).map(m => ({state: 'warn', name: m.name, text: 'is shutting down and handing off its entries'}));
  return [...lost, ...cut, ...mute, ...leaving];
}

// setItems shows about the first most of items in a list. An item is {name, text}, and may have
// further lines in details.
function setItems(id, items, most, whereTheRestIs = '') {
  const more = items.length - most;
  const shown = more > 1 ? [...items.slice(0, most), {text: `and ${more} more${whereTheRestIs}`}] : items;
  const lines = shown.flatMap(item => [item, ...item.details || []]).map(p => {
    const line = keyed(make('li', p.note ? 'note' : '', null, plain(brief(p.text))), p.note, p.kind, p.name);
    if (p.name) line.prepend(make('b', '', brief(p.name)), ' ');
    if (p.severity) line.prepend(pill(p.state, p.severity), ' ');
    if (p.command) line.append(make('code', '', p.command), p.after);
    return line;
  });
  fill(id, lines);
}

function setHealth(state, text, problems) {
  $('health').dataset.state = state;
  $('healthSign').setAttribute('d', signs[state]);
  setText('healthText', text);
  $('health').classList.toggle('wide', problems.some(p => p.severity));
  setItems('problems', problems, 8, ': run p2pcache members');
}

// failingShare is the share of Gets or writes that may fail before that is a problem.
const failingShare = 0.05;

// differenceOf describes a group that members do not have alike.
function differenceOf(g) {
  const settings = g.differs.filter(name => name !== 'missing');
  const texts = [settings.length && `differs between members in ${settings.join(', ')}`, g.missing && `is missing on ${g.missing.count === 1 ? g.missing.members[0] : g.missing.count + ' members'}`];
  return {state: 'warn', name: 'Group ' + g.name, text: texts.filter(Boolean).join(', and ')};
}

// failedGetsOf lists a problem if many Gets have failed. A caller that cancels is no fault of the
// cache.
function failedGetsOf(counted) {
  const causes = counted.causes.filter(([cause]) => cause !== 'canceled'), failed = sum(causes.map(([, n]) => n));
  if (!(failed > failingShare * counted.total)) return [];
  const share = failed / counted.total, why = causes.map(([cause]) => failureTexts.get(cause)).join(', ');
  const text = `are failing: ${percent(share)} failed in the last 30 s (${why})`;
  return [{state: share > 0.5 ? 'bad' : 'warn', name: 'Gets', text, clause: 'Gets are failing'}];
}

// failedRequestsOf lists the requests that have lately failed as problems. Each has a clause for the
// headline, because members that serve may still fail every request. The members report a
// failing origin themselves, because only they know the cause.
function failedRequestsOf(counted) {
  const {writes, unknown, failedDownloads} = counted, failures = failedGetsOf(counted);
  if (unknown > failingShare * writes) {
    const text = `are failing: ${percent(unknown / writes)} had an unknown outcome in the last 30 s`;
    failures.push({state: 'warn', name: 'Writes', text, clause: 'writes are failing'});
  }
  if (failedDownloads) {
    const text = "failed in the last 30 s: see the members' logs for the keys and causes";
    failures.push({state: 'warn', name: 'Downloads', text, clause: 'downloads are failing'});
  }
  return failures;
}

const inWords = new Intl.ListFormat('en');

// observedProblemsOf lists what the dashboard sees in the member list and the counters, except for
// what the members report themselves.
function observedProblemsOf(doc, cluster, report, silent, now) {
  const isReported = (kind, problems) => (problems || []).some(p => p.kind === kind);
  // A member that is rejected for lack of encryption also seems unreachable, which is misleading.
  const rejected = (cluster?.unencrypted || []).filter(m => m.refused).map(m => m.member);
  const ofMembers = problemsOf(doc, silent, now).filter(p => !rejected.includes(p.name) && !isReported(p.kind, ownProblemsOf(report, p.name)));
  return [...ofMembers, ...failedRequestsOf(lately()), ...slowWritesProblem(cluster)];
}

// headlineOf counts the members that are up, and names the first problems.
function headlineOf(serving, all, problems) {
  if (all === 1 && problems.some(p => p.kind === 'not-joined')) return 'This member has not joined the cluster';
  const text = serving < all ? `${serving} of ${all} members are up` : all === 1 ? 'The only member is up' : `All ${all} members are up`;
  const clauses = [...new Set(problems.map(p => p.clause).filter(Boolean))], most = 2;
  const named = clauses.length > most ? [...clauses.slice(0, most), 'there are more problems'] : clauses;
  return named.length ? `${text}, but ${inWords.format(named)}` : text;
}

// showHealth shows the members in doc. cluster is the last answer with their counters, and report
// the last one with their problems.
function showHealth(doc, cluster, report, silent, differing, now) {
  const isBad = p => p.state === 'bad';
  const reported = (report.problems || []).map(describeProblem);
  const observed = [...observedProblemsOf(doc, cluster, report, silent, now), ...differing.map(differenceOf)];
  // A member that reports a stuck snapshot says all that the sum of waiting snapshots would.
  const isStuck = reported.some(p => p.kind === 'snapshot-stuck');
  const snapshots = recentSnapshots(cluster).filter(s => !(isStuck && s.state === 'waiting')).map(describeSnapshots);
  // Causes come before their symptoms, and snapshots before the lost members, which may be many.
  const problems = [
    ...reported.filter(isBad), ...snapshots.filter(p => p.state !== 'good'), ...observed.filter(isBad),
    ...reported.filter(p => !isBad(p)), ...observed.filter(p => !isBad(p)),
  ];
  if (report.omitted_problems) problems.push({state: 'warn', text: `Members have ${count(report.omitted_problems)} more problems of these kinds`});
  const all = doc.members.length + (doc.lost || []).length;
  const serving = doc.members.filter(m => !m.draining && !silent.has(m.name)).length;
  const state = problems.some(isBad) ? 'bad' : problems.length ? 'warn' : 'good';
  // Without the counters, it is not known yet whether members have problems.
  setHealth(state === 'good' && !cluster ? 'wait' : state, headlineOf(serving, all, problems), [...problems, ...snapshots.filter(p => p.state === 'good')]);
  document.title = (state === 'good' ? '' : `${serving}/${all} · `) + plain(doc.self) + ' · p2pcache';
}

// showView describes the view that the members have agreed on, as this member knows it.
function showView(doc) {
  const v = doc.view, size = v?.members?.length;
  const known = v?.number ? `View ${v.number} has ${size} ${size === 1 ? 'member' : 'members'}, and its leader is ${v.leader}.` : 'This member is in no view.';
  setText('view', brief(known + (v?.waiting_for ? ` This member has no majority, and is waiting for ${listed(v.waiting_for)}.` : '')));
}

const logInAgain = 'The client token may have been rotated. Reload the page to log in.';

// outageOf explains an error of ask. Only a reload makes the browser ask for the password.
function outageOf(e, name) {
  if (e.cause === 401) return {headline: `Logged out of ${name}`, advice: logInAgain, short: 'Logged out'};
  if (e.cause) return {headline: `No data from ${name}`, advice: e.message, short: 'Offline'};
  return {headline: `No response from ${name}`, advice: 'Retrying every second.', short: 'Offline'};
}

// showGone greys out the page once it gets no data from its node.
function showGone(name, since, {headline, advice}) {
  document.body.classList.add('gone');
  setHealth('bad', headline,
    [{name: '', text: `since ${clock(since)}, for ${duration((Date.now() - since) / 1000)}. The data below is from that time. ${advice}`}]);
  document.title = '✕ ' + plain(name) + ' · p2pcache';
}
