// The last ten minutes: what was counted in each slot of some seconds, and who came and went.

const slotSeconds = 5, slotsKept = 120, chartHeight = 100;

// slotsShown is how many slots the charts have. While little is known, they show less than ten
// minutes.
let slotsShown = slotsKept;

// past has the slots by number, which is the node's time in slotSeconds. loadedUpTo is the last one
// of the node's own history. latest is what was counted in about the last slotSeconds, and over the
// slot that the pointer is on. totals is the last result of totalsOf.
const past = {slots: new Map(), loadedUpTo: 0, bounds: [], events: [], now: 0, latest: {seconds: 0, counted: new Counters()}, over: 0, totals: null};

// idleTotals returns the totals if no Get was counted last. The page then shows those instead.
const idleTotals = () => !past.latest.counted.total && past.totals?.all.total ? past.totals : null;

const slotAt = ms => Math.floor(ms / 1000 / slotSeconds);

// pointAt returns what the charts show for a slot. The present slot is incomplete, so they end with
// the same counts as the figures above them.
const pointAt = number => number === slotAt(past.now) && past.latest.seconds ? past.latest : past.slots.get(number);

// loadHistory takes what the members remember.
function loadHistory(doc) {
  past.slots.clear();
  past.loadedUpTo = slotAt(doc.unix_ms) - 1;
  past.bounds = doc.bucket_seconds || past.bounds;
  doc.steps.forEach((step, i) => past.slots.set(past.loadedUpTo - (doc.steps.length - 1 - i), {seconds: doc.step_seconds, counted: Counters.ofStep(step)}));
}

// remember adds what was counted in the seconds before a moment to each slot that they touch. It
// also fills a short gap before them, which is there because the first answer has nothing to be
// compared with.
function remember(ms, elapsed, counted) {
  const last = slotAt(ms), newest = Math.max(past.loadedUpTo, ...past.slots.keys());
  let number = slotAt(ms - elapsed * 1000);
  if (number - newest < 5) number = Math.min(number, newest + 1);
  for (; number <= last; number++) {
    if (number <= past.loadedUpTo) continue;
    const slot = past.slots.get(number) || {seconds: 0, counted: new Counters()};
    slot.seconds += elapsed;
    slot.counted.add(counted);
    past.slots.set(number, slot);
  }
  for (const old of past.slots.keys()) if (old <= last - slotsKept) past.slots.delete(old);
}

// series returns a value of each slot, the oldest first; null for what is not known.
function series(value) {
  const last = slotAt(past.now), list = [];
  for (let i = last - slotsShown + 1; i <= last; i++) {
    const slot = pointAt(i);
    list.push(slot && slot.seconds > 0 ? value(slot.counted, slot.seconds) : null);
  }
  return list;
}

const xOf = i => (i / (slotsShown - 1) * 600).toFixed(1);

// round returns the next larger number that is easy to read.
function round(max) {
  const unit = 10 ** Math.floor(Math.log10(max));
  return unit * [1, 1.5, 2, 3, 4, 5, 6, 8, 10].find(n => n * unit >= max * 0.999);
}

// area returns the path between two lines of values, without the parts where a value is not known.
function area(bottom, top, max) {
  const y = v => (chartHeight * (1 - v / max)).toFixed(1);
  let path = '';
  for (let i = 0; i < top.length; i++) {
    if (top[i] === null) continue;
    let end = i;
    while (end + 1 < top.length && top[end + 1] !== null) end++;
    const points = (line, from, to) => { const all = []; for (let j = from; j !== to + Math.sign(to - from || 1); j += Math.sign(to - from || 1)) all.push(`${xOf(j)} ${y(line[j])}`); return all.join('L'); };
    path += `M${points(top, i, end)}` + (bottom ? `L${points(bottom, end, i)}Z` : '');
    i = end;
  }
  return path;
}

// chart draws layers of {className, top, bottom} in an element. unit writes the largest value.
function chart(id, layers, unit, named) {
  const known = layers.flatMap(l => l.top.filter(v => v !== null)), max = round(Math.max(...known, 1e-6)), box = $(id);
  const svg = draw('svg', {viewBox: `0 0 600 ${chartHeight}`, preserveAspectRatio: 'none', 'aria-hidden': true});
  svg.append(draw('path', {class: 'grid', d: `M0 0H600M0 ${chartHeight / 2}H600M0 ${chartHeight}H600`}));
  for (const l of layers) svg.append(draw('path', {class: l.className, d: area(l.bottom, l.top, max)}));
  const marks = past.events.filter(e => e.kind !== 'draining').map(e => ({...e, at: 1 - (past.now - e.unix_ms) / 1000 / slotSeconds / slotsShown})).filter(e => e.at > 0);
  const over = 1 - (slotAt(past.now) - past.over) / (slotsShown - 1);
  if (over >= 0) svg.append(draw('path', {class: 'over', d: `M${(over * 600).toFixed(1)} 0V${chartHeight}`}));
  const lines = new Map(marks.map(e => [e.kind + Math.round(e.at * 40), e])); // one for those that are at the same place
  for (const e of lines.values()) svg.append(draw('path', {class: 'mark ' + e.kind, d: `M${(e.at * 600).toFixed(1)} 0V${chartHeight}`}));
  const minutes = slotsShown * slotSeconds / 60, largest = make('span', 'largest', known.some(v => v > 0) ? unit(max) : '');
  box.replaceChildren(svg, largest, make('div', 'times', null, make('span', '', `${minutes} min ago`), make('span', '', `${minutes / 2} min`), make('span', '', 'now')));
  if (named) addLabels(box, marks, largest.offsetWidth);
}

// addLabels names the members that came and went, as far as there is room. Losses come first. The
// labels share a line with that of the axis, which takes the first axisWidth pixels.
function addLabels(box, marks, axisWidth) {
  const gap = 8, near = 150, boxWidth = box.clientWidth, taken = [];
  const urgent = [...marks].sort((a, b) => (b.kind === 'lost') - (a.kind === 'lost') || b.unix_ms - a.unix_ms);
  const areNear = (a, b) => Math.abs(a.at - b.at) * boxWidth < near;
  for (const e of urgent) {
    if (taken.some(other => areNear(other.mark, e))) continue;
    const same = marks.filter(other => other.kind === e.kind && areNear(other, e));
    const label = make('span', `label ${e.kind}`, `${same.length > 1 ? same.length : e.member} ${e.kind}`);
    box.append(label);
    const width = label.offsetWidth, wanted = e.at * boxWidth - (e.at > 0.6 ? width : 0);
    const left = Math.max(axisWidth + gap, Math.min(wanted, boxWidth - width)), right = left + width;
    if (taken.some(other => left < other.right + gap && other.left < right + gap)) {
      label.remove();
      continue;
    }
    label.style.left = left.toFixed(1) + 'px';
    taken.push({mark: e, left, right});
  }
}

function showCharts() {
  const known = slotAt(past.now) - Math.min(...past.slots.keys()) + 1;
  slotsShown = [24, 60].find(n => n >= known) || slotsKept;
  const rates = series((c, s) => [...c.gets, c.failed].map(n => n / s)), below = rates.map(r => r && 0), layers = [];
  [...sources, {name: 'failed'}].forEach((source, i) => {
    const bottom = [...below];
    rates.forEach((r, j) => { if (r) below[j] += r[i]; });
    layers.push({className: `fill ${source.name}`, bottom, top: [...below]});
  });
  chart('getsChart', layers, max => count(max) + '/s', true);
  timeChart('latencyChart', 'buckets');
  rateChart('originChart', 'load', 'loads', 'errors');
  rateChart('writesChart', 'write', 'writes', 'unknown');
  timeChart('writeTimeChart', 'writeBuckets');
  rateChart('revocationsChart', 'write', 'revocations', 'leaseWaits');
}

// timeChart draws the median and the 99th percentile of the buckets in a field of Counters.
function timeChart(id, field) {
  const time = q => series(c => c[field].length ? quantile(q, c[field], past.bounds) : null);
  const median = {className: 'line second', top: time(0.5)};
  chart(id, [median, {className: 'line', top: time(0.99)}], seconds);
}

// rateChart draws the rates of two fields of Counters: one as a line, and the bad one in red.
function rateChart(id, className, field, bad) {
  const rates = name => series((c, s) => c[name] / s);
  chart(id, [
    {className: 'line ' + className, top: rates(field)},
    {className: 'fill failed', bottom: series(() => 0), top: rates(bad)},
  ], max => count(max) + '/s');
}

// lately adds up what was counted in the last half minute.
function lately() {
  const counted = new Counters();
  for (let i = 0; i < 6; i++) if (past.slots.has(slotAt(past.now) - i)) counted.add(past.slots.get(slotAt(past.now) - i).counted);
  return counted;
}

// showNumbers shows what was counted last, or when the pointer is on a chart, what was counted
// then.
function showNumbers() {
  const slot = pointAt(past.over), {seconds: elapsed, counted} = slot || past.latest;
  const rate = n => elapsed ? count(n / elapsed) : '–';
  const totals = slot ? null : idleTotals()?.all;
  setText('gets', rate(counted.total));
  setText('failedGets', rate(counted.failed));
  $('failedGetsNow').classList.toggle('failing', counted.failed > 0);
  setText('p99', seconds(quantile(0.99, counted.buckets, past.bounds)));
  setText('p50', seconds(quantile(0.5, counted.buckets, past.bounds)));
  setText('loads', rate(counted.loads));
  setText('errors', rate(counted.errors));
  $('failedNow').classList.toggle('failing', counted.errors > 0);
  setText('when', totals ? `· hit ratio of all ${count(totals.total)} since the start` : '');
  showPeriod('.of-chart', slot ? 'at ' + clock(past.over * slotSeconds * 1000 - view.skew) : lastSeconds(elapsed));
  showSources(totals || counted);
  showWrites(counted, elapsed);
}

const lastSeconds = s => s ? 'last ' + duration(Math.max(1, Math.round(s))) : '';

// showPeriod tells the period of the figures in some cards.
function showPeriod(selector, text) {
  for (const e of document.querySelectorAll(selector)) patch(e, [new Text(text)]);
}

function showWrites(counted, elapsed) {
  for (const field of ['writes', 'unknown', 'revocations', 'leaseWaits']) {
    setText(field, rate(counted[field], elapsed));
  }
  $('unknownNow').classList.toggle('failing', counted.unknown > 0);
  $('leaseWaitsNow').classList.toggle('failing', counted.leaseWaits > 0);
  setText('writeP99', seconds(quantile(0.99, counted.writeBuckets, past.bounds)));
  setText('writeP50', seconds(quantile(0.5, counted.writeBuckets, past.bounds)));
}

addEventListener('resize', showCharts); // labels are placed in pixels, and a paused page draws nothing

// The pointer on one chart chooses a moment for all of them.
document.querySelectorAll('.chart').forEach(box => {
  const choose = slot => { past.over = slot; showCharts(); showNumbers(); };
  box.addEventListener('pointermove', e => {
    const {left, width} = box.getBoundingClientRect(), slot = slotAt(past.now) - Math.round((1 - (e.clientX - left) / width) * (slotsShown - 1));
    if (slot !== past.over) choose(slot);
  });
  box.addEventListener('pointerleave', () => choose(0));
});

// showSources lists the shares of the sources and of the failures. They add up to all Gets.
function showSources(counted) {
  const all = counted.total, share = n => make('b', '', all ? percent(n / all) : '–');
  const item = ({name, text, n}) => make('li', all && !n ? 'none' : '', null, make('i', `swatch ${name}`), make('span', '', text), share(n));
  const part = (title, items, className) => make('div', className, null,
    make('h3', '', title, share(sum(items.map(i => i.n)))), make('ul', '', null, ...items.map(item)));
  const answered = sources.map((s, i) => ({...s, n: counted.gets[i]}));
  const failed = counted.causes.map(([cause, n]) => ({name: 'failed', text: failureTexts.get(cause), n}));
  fill('sources', [
    part('Hit ratio', answered.filter(s => s.hit)), part('Misses', answered.filter(s => !s.hit)), part('Failures', failed, 'failures')]);
}
