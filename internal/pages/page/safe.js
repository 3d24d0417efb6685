// Whether it is safe to stop the next member. The node asks all members for that.

// listed writes "a, b and c", or with a greater total "a, b, c and 7 more".
function listed(names, total = names.length, most = 3) {
  const shown = names.toSorted(byName).slice(0, total > most + 1 ? most : total);
  const last = total > shown.length ? count(total - shown.length) + ' more' : shown.pop();
  return shown.length ? `${shown.join(', ')} and ${last}` : last;
}

// reasonsOf has one item for all members that give the same reason.
function reasonsOf(doc) {
  const members = new Map();
  for (const r of doc.reasons || []) members.set(r.text, [...members.get(r.text) || [], r.member]);
  return [...members].map(([text, [name, ...others]]) => ({
    name, text: text + (others.length ? ` (also ${listed(others)})` : ''),
  }));
}

// whatAStopCosts qualifies a yes.
function whatAStopCosts(doc, members) {
  if (members === 1) return 'But this is the only member: without a snapshot, its entries will be lost.';
  const groups = doc.unreplicated || [];
  if (!groups.length) return 'All entries are fully replicated.';
  return `Only with a graceful shutdown. A crash would lose entries of ${listed(groups)} (no replicas).`;
}

function setSafe(state, text, items) {
  $('safe').dataset.state = state;
  setText('safeText', text);
  setItems('safeWhy', items, 3);
}

function showSafe(doc, members) {
  if (doc.safe === true) setSafe('good', 'Yes', [{text: whatAStopCosts(doc, members)}]);
  else setSafe('warn', 'Not yet', reasonsOf(doc));
}

const showSafeUnknown = why => setSafe('wait', 'Unknown', [{text: why}]);
