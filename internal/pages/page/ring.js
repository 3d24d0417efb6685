// The ring: which parts of it a member owns, and where a key lies.

// owners are those of the key that was looked up: its owner, and then the members that would be next.
const ringView = {members: [], arcs: [], silent: new Map(), self: '', over: '', owners: [], needle: null};

// arc returns the path of a part of the ring between two turns, from 0 to 1 and clockwise from the
// top.
function arc(from, to) {
  const inner = 66, outer = 90, end = Math.min(to, from + 0.99999), large = end - from > 0.5 ? 1 : 0;
  const at = (turn, r) => { const a = (turn - 0.25) * 2 * Math.PI; return `${(r * Math.cos(a)).toFixed(2)} ${(r * Math.sin(a)).toFixed(2)}`; };
  return `M${at(from, outer)}A${outer} ${outer} 0 ${large} 1 ${at(end, outer)}L${at(end, inner)}A${inner} ${inner} 0 ${large} 0 ${at(from, inner)}Z`;
}

// chosen returns the member whose parts are highlighted, if any. The one under the pointer, the
// key's owner, and even this node may own nothing by now. Without a highlight, the ring is blank.
function chosen() {
  const {members, over, owners, self} = ringView;
  const owning = new Map(members.filter(m => m.share > 0).map(m => [m.name, m]));
  const name = [...owners, self, ...owning.keys()].find(name => owning.has(name));
  return members.find(m => m.name === over) || owning.get(name);
}

// classOf says how the parts of a member are shown: by its state, or highlighted.
function classOf(m, highlighted) {
  if (m === highlighted) return 'chosen';
  return ringView.silent.has(m.name) ? 'warn' : '';
}

// showRing draws the ring, and highlights what a member owns.
function showRing(over = ringView.over) {
  ringView.over = over;
  const {arcs, members} = ringView, paths = {'': '', warn: '', chosen: ''}, svg = $('ring');
  const owner = chosen();
  for (let i = 0; i < arcs.length;) {
    let j = i;
    while (j < arcs.length && arcs[j] === arcs[i]) j++;
    if (arcs[i] >= 0) paths[classOf(members[arcs[i]], owner)] += arc(i / arcs.length, j / arcs.length);
    i = j;
  }
  svg.querySelectorAll('path, circle').forEach(e => e.remove());
  svg.append(...Object.entries(paths).map(([name, d]) => draw('path', {class: 'arc ' + name, d})));
  if (ringView.needle !== null) {
    const a = (ringView.needle - 0.25) * 2 * Math.PI;
    svg.append(draw('circle', {class: 'pin', cx: 78 * Math.cos(a), cy: 78 * Math.sin(a), r: 7}));
  }
  setText('ringNote', owner ? `${owner.name} owns ${percent(owner.share)} of the keys` : '');
  $('ringText').textContent = 'The ring: ' + members.map(m => `${plain(m.name)} ${percent(m.share)}`).join(', ');
}
