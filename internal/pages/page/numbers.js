'use strict';
// How elements are made, how numbers are written, and what is counted.

const $ = id => document.getElementById(id);

// plain returns a text in which characters are visible that would change how the text around them
// is shown: control characters and marks of direction. Names, keys and errors come from users.
const plain = text => String(text).replace(/[\u0000-\u001f\u007f-\u009f\u061c\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g,
  c => c < '\u0100' ? '\\x' + c.charCodeAt(0).toString(16).padStart(2, '0') : '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0'));

// brief cuts off a text that another member has sent, which may have any length.
const brief = (text, most = 1200) => text.length > most ? text.slice(0, most).replace(/[\ud800-\udbff]$/, '') + '…' : text;

// errorOf returns the text of a reply that is not ok, as one line.
const errorOf = async reply => `HTTP status ${reply.status}: ${brief((await reply.text()).replace(/\s*\n\s*/g, ' ').trim())}`;

// make returns an element with a class, a text and children. A text never becomes markup.
function make(tag, className, text, ...children) {
  const e = document.createElement(tag);
  if (className) e.className = className;
  if (text !== undefined && text !== null) e.textContent = plain(text);
  e.append(...children);
  return e;
}

// draw returns an SVG element.
function draw(tag, attributes = {}, text) {
  const e = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) e.setAttribute(name, value);
  if (text !== undefined) e.textContent = plain(text);
  return e;
}

// keyed gives an element an identity for patch, which must cover all that its listeners use.
const keyed = (e, ...identity) => Object.assign(e, {identity: JSON.stringify(identity)});

// patch makes the children of parent look like wanted. It changes the nodes that are there, so that
// the focus and the selection survive. Nodes without an identity are matched in their order.
function patch(parent, wanted) {
  const kindOf = node => node.nodeName + (node.identity || '');
  const unused = Map.groupBy(parent.childNodes, kindOf);
  const nodes = wanted.map(want => update(unused.get(kindOf(want))?.shift(), want));
  for (const node of [...unused.values()].flat()) node.remove();
  if (nodes.every((node, i) => node === parent.childNodes[i])) return;
  // A node loses the focus and the selection if it moves, so the others move around it.
  const inUse = nodes.find(n => n.contains(document.activeElement)) || nodes.find(n => n.contains(getSelection().anchorNode));
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next || node === inUse) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

// update returns node after making it look like want, or want if there is no node.
function update(node, want) {
  if (!node) return want;
  if (node instanceof Text) {
    updateText(node, want.data);
    return node;
  }
  for (const name of node.getAttributeNames()) if (!want.hasAttribute(name)) node.removeAttribute(name);
  for (const {name, value} of want.attributes) {
    if (node.getAttribute(name) === value) continue;
    if (name === 'style') node.style.cssText = value; // the page's policy forbids the attribute
    else node.setAttribute(name, value);
  }
  patch(node, [...want.childNodes]);
  return node;
}

// updateText replaces only the part that differs, such as the age before an error that is selected.
function updateText(node, text) {
  const old = node.data, most = Math.min(old.length, text.length);
  if (old === text) return;
  let head = 0, tail = 0;
  while (head < most && old[head] === text[head]) head++;
  while (head + tail < most && old.at(-1 - tail) === text.at(-1 - tail)) tail++;
  node.replaceData(head, old.length - head - tail, text.slice(head, text.length - tail));
}

const fill = (id, children) => patch($(id), children);
const setText = (id, text) => fill(id, [new Text(plain(text))]);

// byName compares names as people do: node-4 comes before node-10.
const byName = new Intl.Collator('en', {numeric: true}).compare;

function count(n) {
  if (n >= 1e9) return (n / 1e9).toFixed(n < 1e10 ? 2 : 1) + ' G';
  if (n >= 1e6) return (n / 1e6).toFixed(n < 1e7 ? 2 : 1) + ' M';
  if (n >= 1e4) return (n / 1e3).toFixed(n < 1e5 ? 1 : 0) + ' k';
  if (n >= 10 || Number.isInteger(n)) return Math.round(n).toLocaleString('en');
  return n < 0.1 ? String(Number(n.toPrecision(1))) : n.toFixed(1);
}

function bytes(n) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let i = 0;
  while (n >= 1024 && i < units.length - 1) { n /= 1024; i++; }
  return (i === 0 || n >= 100 ? Math.round(n) : n.toFixed(1)) + ' ' + units[i];
}

function seconds(s) {
  if (!(s > 0)) return '–';
  if (s < 1e-6) return Math.round(s * 1e9) + ' ns';
  if (s < 1e-3) return Number((s * 1e6).toPrecision(2)) + ' µs';
  if (s < 1) return Number((s * 1e3).toPrecision(2)) + ' ms';
  return Number(s.toPrecision(2)) + ' s';
}

function duration(s) {
  if (s < 60) return Math.max(0, Math.floor(s)) + ' s';
  if (s < 3600) return Math.floor(s / 60) + ' min';
  if (s < 86400) return Math.floor(s / 3600) + ' h ' + Math.floor(s % 3600 / 60) + ' min';
  return Math.floor(s / 86400) + ' d ' + Math.floor(s % 86400 / 3600) + ' h';
}

const percent = share => share > 0.9995 ? '100 %' : (share * 100).toFixed(1) + ' %';
const clock = ms => new Date(ms).toLocaleTimeString('en-GB');
const sum = list => list.reduce((a, b) => a + b, 0);

// sources are where answers come from: first the hits, then what needed a load. Counters.gets is in
// this order.
const sources = [
  {name: 'local', text: 'local', hit: true}, {name: 'peer', text: 'other member', hit: true}, {name: 'hot', text: 'near cache', hit: true},
  {name: 'stale', text: 'stale', hit: true}, {name: 'loaded', text: 'loaded remotely', hit: false}, {name: 'origin', text: 'loaded locally', hit: false},
];

// failureTexts name the causes of failed Gets. Later releases may have more.
const failureTexts = new Map(Object.entries({
  'origin': 'origin error', 'overloaded': 'overloaded', 'unavailable': 'cluster unavailable', 'behind': 'change feed behind',
  'too-large': 'value too large', 'canceled': 'canceled by caller', 'other': 'other error',
}));

// failuresOf reads the failed Gets of a group or a step.
function failuresOf(doc) {
  const failures = new Map();
  for (const [cause, n] of Object.entries(doc.failed_gets || {})) addCounts(failures, [[failureTexts.has(cause) ? cause : 'other', n]], 1);
  return failures;
}

// tallies are the fields of Counters that are numbers and only grow.
const tallies = ['loads', 'errors', 'evictions', 'writes', 'unknown', 'revocations', 'leaseWaits', 'sent', 'failedDownloads'];

// writesOf reads what a group or a step says of writes.
const writesOf = (doc, buckets) => ({
  writes: doc.writes, unknown: doc.write_errors, writeBuckets: buckets || [],
  revocations: doc.revocations, leaseWaits: doc.lease_waits,
});

// Counters are what one or several groups have counted, on one or several members.
class Counters {
  gets = sources.map(() => 0); loads = 0; errors = 0; evictions = 0; buckets = []; held = 0; budget = 0; entries = 0;
  writes = 0; unknown = 0; writeBuckets = []; revocations = 0; leaseWaits = 0;
  objects = false; sent = 0; failedDownloads = 0;
  misses = new Map(); // by cause, only in a cache of package memo
  failures = new Map(); // failed Gets by cause; they are not in gets

  static ofGroup(g) {
    const c = new Counters(), gets = g.gets || {}, loaded = g.peer_loads || 0;
    c.gets = [gets.local || 0, (gets.peer || 0) - loaded, gets.hot || 0, gets.stale || 0, loaded, gets.origin || 0];
    for (const h of Object.values(g.get_seconds || {})) addAll(c.buckets, h.buckets, 1);
    Object.assign(c, writesOf(g, g.write_seconds?.buckets));
    c.misses = new Map(Object.entries(g.misses || {}));
    c.failures = failuresOf(g);
    c.entries = g.owned.entries + g.hot.entries;
    if (g.downloads) Object.assign(c, {objects: true, sent: g.downloads.bytes, failedDownloads: g.downloads.failures});
    return Object.assign(c, {loads: g.origin_loads, errors: g.origin_errors, evictions: g.evictions, held: g.owned.bytes + g.hot.bytes, budget: g.max_bytes});
  }

  static ofStep(s) {
    const c = new Counters();
    c.gets = [s.local, s.peer - s.peer_loads, s.hot, s.stale, s.peer_loads, s.origin];
    c.failures = failuresOf(s);
    Object.assign(c, writesOf(s, s.write_seconds));
    return Object.assign(c, {loads: s.origin_loads, errors: s.origin_errors, failedDownloads: s.download_errors || 0, buckets: s.get_seconds || []});
  }

  add(other) {
    addAll(this.gets, other.gets, 1);
    addAll(this.buckets, other.buckets, 1);
    addAll(this.writeBuckets, other.writeBuckets, 1);
    for (const field of [...tallies, 'held', 'budget', 'entries']) this[field] += other[field];
    this.objects ||= other.objects;
    addCounts(this.misses, other.misses, 1);
    addCounts(this.failures, other.failures, 1);
    return this;
  }

  // since returns what was counted since before. What is held is as it is now.
  since(before) {
    const d = new Counters().add(this);
    addAll(d.gets, before.gets, -1);
    addAll(d.buckets, before.buckets, -1);
    addAll(d.writeBuckets, before.writeBuckets, -1);
    addCounts(d.failures, before.failures, -1);
    for (const field of tallies) d[field] = Math.max(0, d[field] - before[field]);
    return d;
  }

  get failed() { return sum([...this.failures.values()]); }
  get total() { return sum(this.gets) + this.failed; }
  get hits() { return this.total ? sum(this.gets.filter((_, i) => sources[i].hit)) / this.total : NaN; }

  // causes lists the failed Gets as [cause, count], the most frequent first.
  get causes() { return [...this.failures].filter(([, n]) => n > 0).sort(([, a], [, b]) => b - a); }
}

function addCounts(to, from, sign) { for (const [key, n] of from) to.set(key, Math.max(0, (to.get(key) || 0) + sign * n)); }

function addAll(to, from, sign) { (from || []).forEach((n, i) => { to[i] = Math.max(0, (to[i] || 0) + sign * n); }); }

// quantile reads a quantile from buckets with upper bounds. Within a bucket, durations are taken to
// be spread evenly.
function quantile(q, buckets, bounds) {
  const all = sum(buckets);
  let seen = 0, lower = 0;
  if (!all) return 0;
  for (let i = 0; i < buckets.length; i++) {
    if (i >= bounds.length) return lower;
    if (buckets[i] > 0 && seen + buckets[i] >= q * all) return lower + (bounds[i] - lower) * (q * all - seen) / buckets[i];
    seen += buckets[i];
    lower = bounds[i];
  }
  return 0;
}
