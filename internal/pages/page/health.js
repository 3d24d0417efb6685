// What is wrong, at the top. The list of members is enough for that, which a node answers at once
// even if other members are silent.

const signs = {good: 'M7.5 12.5l3 3 6-7', warn: 'M12 6.5v7M12 17v.5', bad: 'M8 8l8 8M16 8l-8 8', wait: 'M8 12h8'};

// reasonOf says in plain words why a member did not answer another one.
const reasonOf = error => /deadline|timeout/i.test(error) ? 'timed out after 1 s' : error.split(': ').at(-1);

// problemsOf lists what is wrong with members as {state, name, text}, the worst first. silent maps
// the members that did not answer to the reason.
function problemsOf(doc, silent, now) {
  const lost = (doc.lost || []).map(m => ({state: 'bad', name: m.name, text: `lost ${duration((now - Date.parse(m.since)) / 1000)} ago: ${m.reason}`}));
  const cut = doc.members.filter(m => m.unreached).map(m => ({state: 'bad', name: m.name, text: 'is unreachable at its advertised address, so it caches nothing'}));
  const mute = doc.members.filter(m => !m.unreached && silent.has(m.name)).map(m => ({state: 'warn', name: m.name, text: 'is unresponsive: ' + reasonOf(silent.get(m.name))}));
  const leaving = doc.members.filter(m => m.draining && !m.unreached).map(m => ({state: 'warn', name: m.name, text: 'is shutting down and handing off its entries'}));
  return [...lost, ...cut, ...mute, ...leaving];
}

// lostQuorumsOf lists the members that have no quorum.
function lostQuorumsOf(cluster) {
  return (cluster?.members || []).filter(m => m.stats?.no_quorum).map(m => (
    {state: 'bad', name: m.name, text: `has no quorum of ${m.stats.min_members} members, so it caches nothing and rejects writes`}));
}

// setItems shows about the first most of items in a list. An item is {name, text}, and may have
// further lines in details. Lines that have not changed stay, so that they can be copied.
function setItems(id, items, most) {
  const more = items.length - most;
  const shown = more > 1 ? [...items.slice(0, most), {text: `and ${more} more`}] : items;
  const lines = shown.flatMap(item => [item, ...item.details || []]).map(p => {
    const line = make('li', p.note ? 'note' : '', null, plain(p.text));
    if (p.name) line.prepend(make('b', '', p.name), ' ');
    if (p.command) line.append(make('code', '', p.command), p.after);
    return line;
  });
  const list = $(id);
  lines.forEach((line, i) => {
    if (!list.children[i]) list.append(line);
    else if (!list.children[i].isEqualNode(line)) list.children[i].replaceWith(line);
  });
  while (list.children.length > lines.length) list.lastChild.remove();
}

function setHealth(state, text, problems) {
  $('health').dataset.state = state;
  $('healthSign').setAttribute('d', signs[state]);
  if ($('healthText').textContent !== plain(text)) $('healthText').textContent = plain(text); // else it would be read aloud again
  setItems('problems', problems, 5);
}

// failingShare is the share of loads or writes that may fail before that is a problem.
const failingShare = 0.05;

// differenceOf describes a group that members do not have alike.
function differenceOf(g) {
  const settings = g.differs.filter(name => name !== 'missing');
  const texts = [settings.length && `differs between members in ${settings.join(', ')}`, g.missing && `is missing on ${g.missing.count === 1 ? g.missing.members[0] : g.missing.count + ' members'}`];
  return {state: 'warn', name: 'Group ' + g.name, text: texts.filter(Boolean).join(', and ')};
}

// cutLinksOf lists the links whose requests go through a relay.
function cutLinksOf(cluster) {
  return (cluster?.members || []).flatMap(m => (m.stats?.cut_links || []).map(link => (
    {state: 'warn', name: m.name, text: `cannot reach ${link.member}, and relays its requests through ${link.via}`})));
}

// smallZonesOf lists the zones that any member finds too small for the replicas of a group.
function smallZonesOf(cluster) {
  const zones = new Map();
  for (const group of (cluster?.members || []).flatMap(m => m.stats?.groups || [])) {
    for (const {zone, load} of group.small_zones || []) {
      const known = zones.get(zone) || {groups: new Set(), load};
      zones.set(zone, {groups: known.groups.add(group.name), load: Math.max(known.load, load)});
    }
  }
  return [...zones].map(([zone, {groups, load}]) => {
    const names = [...groups].toSorted(byName), most = 3;
    const more = names.length > most ? ` and ${names.length - most} more` : '';
    const text = `is too small for the replicas of ${names.slice(0, most).join(', ')}${more}: its members get ${load} times as many entries ` +
      'as others, and evict replicas early. Add members to it, or balance the zones';
    return {state: 'warn', name: 'Zone ' + zone, text};
  });
}

// brokenOriginsOf lists the members whose origin fails while that of others works.
function brokenOriginsOf(cluster) {
  return (cluster?.members || []).flatMap(m => {
    const names = (m.stats?.groups || []).filter(g => g.origin_broken).map(g => g.name).toSorted(byName), most = 3;
    const more = names.length > most ? ` and ${names.length - most} more` : '';
    const text = `cannot load from the origin of ${names.slice(0, most).join(', ')}${more}, so other members load for it. ` +
      'Check its credentials and network';
    return names.length ? [{state: 'warn', name: m.name, text}] : [];
  });
}

// failuresOf lists the requests that have lately failed as problems. Each has a clause for the
// headline, because members that serve may still fail every request.
function failuresOf({loads, errors, writes, unknown, failedDownloads}) {
  const failures = [];
  if (errors > failingShare * loads) {
    const text = `is failing: ${percent(Math.min(1, errors / loads))} of loads failed in the last 30 s`;
    failures.push({state: 'warn', name: 'The origin', text, clause: 'the origin is failing'});
  }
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

// showHealth shows the members in doc. cluster is the last answer with their counters, if any.
function showHealth(doc, cluster, silent, differing, now) {
  const failures = [...sqlProblemsOf(cluster), ...failuresOf(lately())];
  const unencrypted = unencryptedOf(cluster);
  const refused = unencrypted.filter(p => p.state === 'bad'), inTheClear = unencrypted.filter(p => p.state !== 'bad');
  // A member that is refused also seems unreachable, which would point to the wrong cause.
  const ofMembers = problemsOf(doc, silent, now).filter(p => !refused.some(r => r.name === p.name));
  const problems = [...refused, ...ofMembers, ...inTheClear, ...brokenOriginsOf(cluster), ...failures, ...slowWritesProblem(cluster), ...smallZonesOf(cluster), ...differing.map(differenceOf)];
  problems.unshift(...cutLinksOf(cluster)); // before the timeouts that they cause
  const snapshots = recentSnapshots(cluster), news = snapshots.map(describeSnapshots);
  problems.unshift(...news.filter(p => p.state !== 'good')); // first, or many lost members hide them
  const lostQuorums = lostQuorumsOf(cluster);
  problems.unshift(...lostQuorums);
  const all = doc.members.length + (doc.lost || []).length;
  const serving = doc.members.filter(m => !m.draining && !silent.has(m.name)).length;
  const state = problems.some(p => p.state === 'bad') ? 'bad' : problems.length ? 'warn' : 'good';
  const text = serving < all ? `${serving} of ${all} members are up` : all === 1 ? 'The only member is up' : `All ${all} members are up`;
  const clauses = [...new Set([...unencrypted, ...failures].map(f => f.clause))];
  if (lostQuorums.length) clauses.unshift('the quorum is lost');
  if (snapshots.some(s => s.state === 'waiting')) clauses.push('snapshots are not restored yet');
  const but = clauses.length ? ', but ' + inWords.format(clauses) : '';
  // Without the counters, it is not known yet whether snapshots wait.
  setHealth(state === 'good' && !cluster ? 'wait' : state, text + but, [...problems, ...news.filter(p => p.state === 'good')]);
  document.title = (state === 'good' ? '' : `${serving}/${all} · `) + plain(doc.self) + ' · p2pcache';
}

// showBroadcasts says whether each write goes to all members, and why. That is normal during an
// upgrade, so it is not among the problems.
function showBroadcasts(doc) {
  const names = (doc.broadcasts_for || []).toSorted(byName), most = 5;
  const more = names.length > most ? ` and ${names.length - most} more` : '';
  const why = names.length
    ? `These members run an earlier release: ${names.slice(0, most).join(', ')}${more}.`
    : 'The cluster has a static peer list, or a member of an earlier release has just left.';
  const text = plain('Every write is broadcast to all members, and no near-cache leases are granted. ' + why);
  $('broadcasts').hidden = !doc.broadcasts;
  if ($('broadcasts').textContent !== text) $('broadcasts').textContent = text; // keeps a selection
}

// showGone greys out the page once its node does not answer.
function showGone(name, since, reason) {
  document.body.classList.add('gone');
  setHealth('bad', `No response from ${name || 'this member'}`,
    [{name: '', text: `since ${clock(since)}, for ${duration((Date.now() - since) / 1000)}. The data below is from that time. ${reason}`}]);
  document.title = '✕ ' + plain(name) + ' · p2pcache';
}
