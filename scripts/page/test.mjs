// Drives the admin dashboard in a real browser, against a real cluster of three of which one is
// killed and one drains, and against one that stops and restores its snapshots.
//
//   npm --prefix scripts/page ci && go build -o bin/p2pcache ./cmd/p2pcache
//   TEST_TIER=long node scripts/page/test.mjs bin/p2pcache bin/page
//
// The first argument is the command. The second is the directory for the screenshots, of which
// page-light.png and page-dark.png are those of docs/images. Without TEST_TIER=long, no member of
// the first cluster ends, and these two are not taken.
import {mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync} from 'node:fs';
import {createRequire} from 'node:module';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import assert from 'node:assert/strict';
import {openBrowser, patience} from './browser.mjs';
import {startCallers, startFailingOrigin, startNode, startOrigin, startProxy} from './cluster.mjs';
import {staysCurrent} from './current.mjs';
import {checkLayout} from './layout.mjs';
import {logsIn} from './login.mjs';
import {bindsActionsToTheirKeys} from './lookup.mjs';
import {showsAnyText} from './text.mjs';

const [, , binary, screenshots] = process.argv;
if (!screenshots) throw new Error('usage: node test.mjs BINARY SCREENSHOTS');
const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

// What a careless page would run.
const hostile = '<img src=x onerror="window.harmed=1"><script>window.harmed=1</script>';
// What would ring a bell, break a line and turn the text around, with the largest value.
const unruly = 'bell\u0007\n\u202eline';
const awkward = {[hostile]: hostile, [unruly]: 'x'.repeat(20_000)};

const closing = [];
let page, first;

async function start() {
  mkdirSync(screenshots, {recursive: true});
  const origin = await startOrigin(awkward);
  closing.push(() => { origin.close(); origin.closeAllConnections(); });
  const args = ['--group', 'profiles=2MiB,ttl=1m', '--group', 'sessions=1MiB', '--origin', `http://127.0.0.1:${origin.address().port}/{key}`];
  const nodes = [await startNode(binary, 'node-10', args)];
  closing.push(() => nodes.forEach(n => n.child.kill('SIGKILL')));
  for (const name of ['node-9', 'node-11']) nodes.push(await startNode(binary, name, [...args, '--join', nodes[0].gossip]));
  await (await fetch(`http://${nodes[1].listen}/_gocache/sessions/${encodeURIComponent(unruly)}`)).arrayBuffer();
  const stop = startCallers(nodes, 'profiles');
  closing.unshift(stop);
  first = nodes[0];
  return nodes;
}

async function openPage() {
  const browser = await openBrowser();
  closing.unshift(() => browser.close());
  page = await browser.newPage();
  page.setDefaultTimeout(patience);
  const problems = [];
  page.on('pageerror', e => problems.push(`error: ${e.message}`));
  page.on('console', m => { if (['error', 'warn'].includes(m.type()) && !/Failed to load resource/.test(m.text())) problems.push(`${m.type()}: ${m.text()}`); });
  page.on('request', r => { if (!r.url().startsWith(`http://${first.listen}/`) && !r.url().startsWith('data:')) problems.push('asks ' + r.url()); });
  await page.setViewport({width: 1360, height: 900});
  await page.goto(`http://${first.listen}/`);
  return problems;
}

const pause = ms => new Promise(resolve => setTimeout(resolve, ms));
// withElement finds an element and calls a function in one step. page.$eval takes two, and the page
// may replace the element between them.
const withElement = (selector, use) => page.evaluate(`(${use})(document.querySelector(${JSON.stringify(selector)}))`);
const text = selector => withElement(selector, e => e.textContent);
const until = (what, ...args) => page.waitForFunction(what, {timeout: patience, polling: 100}, ...args);
const look = (scheme, width) => Promise.all([
  page.emulateMediaFeatures([{name: 'prefers-color-scheme', value: scheme}, {name: 'prefers-reduced-motion', value: 'reduce'}]), page.setViewport({width, height: 900}),
]);

async function shoot(name) {
  await page.evaluate(() => new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done))));
  await page.screenshot({path: join(screenshots, name + '.png'), fullPage: true});
}

// noFindings asks axe, and that nothing must be scrolled sideways.
async function noFindings(where) {
  await page.evaluate(axe); // by the debugger, to which the page's policy does not apply
  const found = await page.evaluate(() => window.axe.run(document, {resultTypes: ['violations']}));
  assert.deepEqual(found.violations.map(v => `${v.impact} ${v.id}: ${v.nodes.map(n => n.target).join(' ')}`), [], `axe, ${where}`);
  const [wide, screen] = await page.evaluate(() => [document.documentElement.scrollWidth, window.innerWidth]);
  assert.ok(wide <= screen, `${where}: ${wide} px wide on a screen of ${screen}`);
  console.log(`axe, ${where}: ${found.passes.length} rules pass, no findings`);
}

const healthIs = want => until(want => document.getElementById('healthText').textContent === want, want);
const names = () => page.$$eval('#members b', all => all.map(b => b.textContent));

async function showsTheCluster() {
  await healthIs('All 3 members are up');
  await until(() => document.querySelectorAll('#members tr').length === 3 && parseFloat(document.getElementById('gets').textContent) > 0);
  assert.deepEqual(await names(), ['node-9', 'node-10', 'node-11'], 'sorted as people do');
  const shares = await page.$$eval('#members td:nth-child(3)', cells => cells.map(c => parseFloat(c.textContent)));
  assert.ok(Math.abs(shares.reduce((a, b) => a + b) - 100) < 0.5 && Math.min(...shares) > 20, `shares ${shares}`);
  assert.equal(await text('#self'), 'node-10');
  await until(() => document.querySelectorAll('#requested .key').length > 5 && document.querySelectorAll('#largest .key').length > 5);
  assert.deepEqual(await page.$$eval('#groups b', all => all.map(b => b.textContent)), ['profiles', 'sessions']);
}

// sourcesAddUp compares the shares of the sources with the hit ratio.
async function sourcesAddUp() {
  const parts = await page.$$eval('#sources > div', parts => parts.map(part => [...part.querySelectorAll('b')].map(b => parseFloat(b.textContent))));
  assert.deepEqual(parts.map(p => p.length), [5, 3, 1], 'four sources of hits, two of misses, and no failures');
  for (const [whole, ...shares] of parts) assert.ok(Math.abs(whole - shares.reduce((a, b) => a + b, 0)) < 0.3, `${shares} are ${whole} %`);
  assert.ok(Math.abs(parts[0][0] + parts[1][0] - 100) < 0.2, `${parts[0][0]} % hits, ${parts[1][0]} % others`);
}

async function showsWrites() {
  await until(() => ['writes', 'writeP50'].every(id => parseFloat(document.getElementById(id).textContent) > 0));
}

// showsSQLCaches adds SQL caches to what the node answers, because the command has none.
async function showsSQLCaches() {
  assert.ok(await withElement('#sql', e => !e.checkVisibility()), 'no panel without a SQL cache');
  const counts = {hits: 900, misses: 60, passed: 40, saved_seconds: 1.5};
  const cache = {group: 'sql', ...counts, uncached: {refused: 40, 'too-large': 1, transaction: 0}, equal_results: 9, races: 0, wrong_results: 0, unconfirmed_writes: 0};
  const statements = [
    {group: 'sql', sql: `SELECT ${'"users"."name", '.repeat(50)}id\n  FROM users WHERE id = $1`, ...counts},
    {group: 'sql', sql: hostile, hits: 0, misses: 0, passed: 40, saved_seconds: 0, reason: hostile},
  ];
  await page.evaluate((cache, statements) => {
    const real = window.fetch;
    window.stopPretending = () => { window.fetch = real; };
    window.fetch = async (path, options) => {
      if (path === 'debug/sql') return Response.json({statements, hints: [`run SELECT p2pcache.watch('<b>', 'id')`]});
      const reply = await real(path, options);
      if (path !== 'debug/cluster') return reply;
      const doc = await reply.json(), own = doc.members.find(m => m.name === doc.self);
      own.stats.sql_caches = [cache, {...cache, group: 'sql-orders', wrong_results: 1, unconfirmed_writes: 2, bypassing: true}];
      return Response.json(doc);
    };
  }, cache, statements);
  await until(() => document.querySelectorAll('#statements tr').length === 2);
  assert.equal(await text('#sql .now'), '90.0 % hits in 2,000 queries 3 s of database time saved 2 unconfirmed writes 1 wrong of 19 verified hits');
  assert.equal(await text('#sqlReasons'), 'Not cached: refused 80, too large 2');
  const [long, refused] = await page.evaluate(() => [...document.querySelectorAll('#statements tr')].map(row => [...row.cells].map(c => c.textContent)));
  assert.match(long.join('|'), /^SELECT .* … .*id FROM users WHERE id = \$1\|1,000\|900\|90.0 %\|1.5 s$/);
  assert.equal(refused[0], `${hostile}Not cached: ${hostile}`);
  assert.equal(await page.evaluate(() => window.harmed), undefined);
  await look('light', 320);
  assert.equal(await text('#sqlHints'), `Hint: run SELECT p2pcache.watch('<b>', 'id')`);
  await noFindings('SQL caches, 320 px');
  await look('light', 1360);
  await shoot('sql');
  await page.evaluate(() => window.stopPretending());
  await until(() => document.getElementById('sql').hidden);
}

// showsWritesInTrouble adds to what the node answers: writes with an unknown outcome,
// revocations, lease waits, and the misses of a cache of package memo.
async function showsWritesInTrouble() {
  await page.evaluate(() => {
    const real = window.fetch;
    window.stopPretending = () => { window.fetch = real; };
    window.fetch = async (path, options) => {
      const reply = await real(path, options);
      if (path !== 'debug/cluster') return reply;
      const doc = await reply.json();
      for (const g of doc.members.flatMap(m => m.stats ? m.stats.groups : [])) {
        Object.assign(g, {write_errors: g.writes, revocations: 3 * g.writes, lease_waits: g.writes});
        g.misses = {'first-use': 1, 'lost-tag': 2, expiry: 0};
      }
      return Response.json(doc);
    };
  });
  await until(() => document.querySelector('#unknownNow.failing') && document.querySelector('#leaseWaitsNow.failing'));
  await until(() => /Writes are failing: .* unknown outcome/.test(document.getElementById('problems').textContent));
  await until(() => !document.getElementById('causes').hidden);
  assert.match(await text('#misses td:last-child'), /^lost tag \d+, first use \d+$/);
  assert.equal(await page.evaluate(() => window.harmed), undefined);
  for (const width of [320, 1360]) {
    await look('light', width);
    await shoot('writes-' + width);
    await noFindings(`writes in trouble, ${width} px`);
  }
  await page.evaluate(() => window.stopPretending());
  await page.reload(); // to forget the counts that were made up
  await showsTheCluster();
}

// byKeyboard walks to the key with /, types, and looks it up with Enter.
async function byKeyboard(key) {
  await page.evaluate(() => document.activeElement.blur());
  await page.keyboard.press('/');
  assert.equal(await page.evaluate(() => document.activeElement.id), 'key');
  await page.keyboard.down('Control'); await page.keyboard.press('a'); await page.keyboard.up('Control');
  await page.keyboard.type(key);
  await page.evaluate(() => document.getElementById('found').replaceChildren());
  await page.keyboard.press('Enter');
  await until(() => document.querySelector('#found dl'));
}

async function looksKeysUp() {
  let facts, missing;
  for (let i = 0; i < 10; i++) { // a member that takes longer than a second to answer is silent
    await byKeyboard('user:1');
    facts = await text('#found');
    missing = ['Owner', 'Next owners', 'Cached on', 'owner or replica'].filter(want => !facts.includes(want));
    if (!missing.length) break;
    await pause(1000);
  }
  assert.deepEqual(missing, [], `not in ${facts}`);
  assert.equal(await page.$$eval('#ring .pin', pins => pins.length), 1);
  await withElement('#requested .key', key => key.click());
  await until(() => document.getElementById('key').value === document.querySelector('#requested .key').textContent && document.querySelector('#found dl'));
}

// looksAnUnrulyKeyUp finds the key among the largest, where it can do no harm.
async function looksAnUnrulyKeyUp() {
  const shown = 'bell\\x07\\x0a\\u202eline';
  await until(shown => document.querySelector('#largest .key').textContent === shown, shown);
  await withElement('#largest .key', key => key.click());
  await until(() => /Cached on.*, 19.5 KiB/.test(document.getElementById('found').textContent));
  await withElement('#encoded', box => { box.checked = false; });
}

async function getsAndRemoves() {
  await byKeyboard(hostile);
  await page.keyboard.press('Tab'); // to the box
  await page.keyboard.press('Tab'); // Look up
  await page.keyboard.press('Tab'); // Get
  await page.keyboard.press('Enter');
  await until(() => document.querySelector('#found pre'));
  assert.equal(await text('#found pre'), hostile);
  assert.match(await text('#found'), /Source(this member's (store|near cache)|the key's owner|the origin)/);
  await page.keyboard.press('Tab'); // Remove
  await asksBeforeItRemoves();
  await byKeyboard(hostile);
  assert.ok((await text('#found')).includes('no member: the next Get is a miss'));
  assert.equal(await page.evaluate(() => window.harmed), undefined);
}

// asksForNoOtherKey types keys that a browser resolves as a part of the path.
async function asksForNoOtherKey() {
  await withElement('#encoded', box => { box.checked = true; });
  for (const key of ['..', '%2E', '.%2e']) {
    await byKeyboard(key);
    await withElement('#get', button => button.click());
    await until(() => document.querySelector('#found .say.bad'));
    assert.ok((await text('#found')).includes('A browser cannot request this key'), key);
  }
  await withElement('#encoded', box => { box.checked = false; });
}

async function asksBeforeItRemoves() {
  await page.keyboard.press('Enter');
  await page.keyboard.press('Tab');
  assert.equal(await page.evaluate(() => document.activeElement.textContent), 'Confirm remove');
  await page.keyboard.press('Enter');
  await until(() => document.querySelector('#found .say.good'));
}

// everythingIsReached tabs once around and compares with what can be used.
async function everythingIsReached() {
  await page.evaluate(() => { // what the tables say changes all the time
    const place = e => e.closest('tr') && e.closest('tbody').id + e.closest('tr').rowIndex;
    window.nameOf = e => e.id || e.getAttribute('aria-label') || place(e) || e.textContent.trim() || e.className;
  });
  // At once, and not by handles: rows that are replaced meanwhile have no place.
  const usable = await page.evaluate(() => [...document.querySelectorAll('a, button, input, select, [tabindex="0"]')].map(e => window.nameOf(e)));
  await page.evaluate(() => { document.activeElement.blur(); window.scrollTo(0, 0); });
  const reached = new Set();
  for (let i = 0; i < usable.length + 2; i++) {
    await page.keyboard.press('Tab');
    reached.add(await page.evaluate(() => window.nameOf(document.activeElement)));
  }
  assert.deepEqual(usable.filter(name => !reached.has(name)), [], 'not reached by the keyboard');
}

async function looks(prefix = '') {
  for (const [name, scheme, width] of [['light', 'light', 1360], ['dark', 'dark', 1360], ['narrow-light', 'light', 390], ['narrow-dark', 'dark', 390], ['narrowest', 'light', 320]]) {
    await look(scheme, width);
    await shoot(prefix + name);
    await noFindings(name);
  }
  await look('light', 1360);
}

// shootForDocs takes the page down to the end of the charts.
async function shootForDocs() {
  await pause(6000); // for the charts to show the time after the loss
  for (const scheme of ['dark', 'light']) {
    await look(scheme, 1360);
    const height = await withElement('.writes', card => Math.round(card.getBoundingClientRect().bottom + scrollY + 12));
    await page.screenshot({path: join(screenshots, `page-${scheme}.png`), clip: {x: 0, y: 0, width: 1360, height}});
  }
}

// showsGroupsThatDiffer uses a cluster of its own, and leaves the page there.
async function showsGroupsThatDiffer() {
  const nodes = [];
  closing.push(() => nodes.forEach(n => n.child.kill('SIGKILL')));
  for (const [name, group] of [['a', 'pages=8MiB,ttl=1h,replicas=2'], ['b', 'pages=8MiB,ttl=5s,max-value=1KiB'], ['c', '<b>page=8MiB']]) {
    nodes.push(await startNode(binary, name, ['--origin', 'none', '--group', 'same=1MiB', '--group', group, ...(nodes.length ? ['--join', nodes[0].gossip] : [])]));
  }
  await visit(nodes[0]);
  await until(() => /Group pages differs between members in ttl, replicas, max-value, and is missing on c/.test(document.getElementById('problems').textContent));
  const rows = await page.$$eval('#differences tr', all => all.map(row => [...row.cells].map(c => c.textContent).join('|').replace(/, max-value.*/, '')));
  assert.deepEqual(rows, ['<b>page|c|present', '<b>page|a, b|missing', 'pages|a|ttl 3,600 s, replicas 2', 'pages|b|ttl 5 s, replicas 1', 'pages|c|missing']);
  for (const [scheme, width] of [['light', 1360], ['dark', 320]]) {
    await look(scheme, width);
    await shoot('differing-' + scheme);
    await noFindings('groups that differ, ' + scheme);
  }
}

const says = (selector, pattern) => until((selector, source) => new RegExp(source).test(document.querySelector(selector).textContent), selector, pattern.source);
const stateOf = selector => withElement(selector, e => e.dataset.state);

// shootState asks axe in all looks only for the state that has all kinds of lines, to save time.
async function shootState(name) {
  for (const [suffix, scheme, width] of [['narrow', 'light', 320], ['dark', 'dark', 1360], ['light', 'light', 1360]]) {
    await look(scheme, width);
    await shoot(`${name}-${suffix}`);
    if (suffix === 'narrow' || name === 'waiting') await noFindings(`${name}, ${suffix}`);
  }
  assert.equal(await page.evaluate(() => window.harmed), undefined);
}

async function visit(node, path = '/') {
  await page.goto('about:blank');
  first = node;
  await page.goto(`http://${node.listen}${path}`);
}

// neverGuessesYes takes the node's verdict away, by an error and by silence.
async function neverGuessesYes() {
  for (const how of ['fails', 'hangs']) {
    await page.evaluate(how => {
      const real = window.fetch, never = new Promise(resolve => {
        window.stopPretending = () => { window.fetch = real; resolve(new Response('', {status: 503})); };
      });
      window.fetch = (path, options) => path !== 'debug/safe' ? real(path, options) : how === 'hangs' ? never : new Response('', {status: 404});
    }, how);
    await says('#safeText', /^Unknown$/);
    await page.evaluate(() => window.stopPretending());
    await says('#safeText', /^Yes$/);
  }
  await page.click('#pause');
  assert.equal(await text('#safeText'), 'Unknown', 'paused');
  await page.click('#pause');
}

// seesAPausedMember writes through the first node while the last one is paused.
async function seesAPausedMember(nodes, write) {
  nodes.at(-1).child.kill('SIGSTOP');
  await write();
  nodes.at(-1).child.kill('SIGCONT');
  await says('#problems', /Writes were slow in the last 30 s: they waited (mostly )?for /);
  await says('#slowWrites', /<b>d (once|\d+ times), for .* ago: \S/);
  await shootState('slow-writes');
  await healthIs('All 4 members are up');
  await says('#safeText', /^Yes$/);
}

// showsWhatAStopDoes uses a cluster of its own, whose names look like markup.
async function showsWhatAStopDoes() {
  const dir = mkdtempSync(join(tmpdir(), 'page-')), nodes = [];
  closing.push(() => { nodes.forEach(n => n.child.kill('SIGKILL')); rmSync(dir, {recursive: true, maxRetries: 5}); });
  const start = async (name, ...args) => nodes.push(await startNode(binary, name, [
    '--origin', 'none', '--group', 'pages=8MiB,replicas=2', '--group', '<i>notes=1MiB', '--snapshot-dir', join(dir, name.at(-1)),
    ...(nodes.length ? ['--join', nodes[0].gossip] : []), ...args,
  ]));
  const stopAll = async () => {
    nodes.forEach(n => n.child.kill('SIGTERM'));
    await Promise.all(nodes.splice(0).map(n => n.exited));
  };
  const put = async path => (await fetch(`http://${nodes[0].listen}/_gocache/${path}`, {method: 'PUT', body: 'v'})).arrayBuffer();
  const write = () => Promise.all(Array.from({length: 80}, (_, i) => put(`${i % 2 ? 'pages' : '%3Ci%3Enotes'}/${i}`)));

  await start('a');
  await visit(nodes[0]);
  await says('#safe', /Not yet[^]*a is the only member with group "pages"/);
  await shootState('not-safe');
  for (const name of ['b', 'c', '<b>d']) await start(name);
  await healthIs('All 4 members are up');
  await write();
  await says('#safe', /Yes[^]*A crash would lose entries of <i>notes /);
  await shootState('safe');
  await neverGuessesYes();
  await seesAPausedMember(nodes, write);

  await stopAll();
  await says('#safe', /Unknown[^]*No response from a/);
  for (const name of ['a', 'b', 'c']) await start(name);
  await visit(nodes[0]);
  await healthIs('All 3 members are up, but snapshots are not restored yet');
  await says('#problems', /Snapshots of <i>notes and pages on .* are waiting for <b>d/);
  assert.equal(await stateOf('#health'), 'warn');
  assert.equal(await text('#problems code'), 'p2pcache members forget --restore NAME', 'a shell would not take the name as it is');
  await says('#safeText', /^Not yet$/);
  await shootState('waiting');

  await start('<b>d');
  await healthIs('All 4 members are up');
  await says('#problems', /^Snapshots of <i>notes and pages on .* were restored \d+ s ago: [1-9]\d* of \d+ entries/);
  await says('#safeText', /^Yes$/);
  await shootState('restored');

  await stopAll();
  await pause(1100);
  for (const name of ['a', 'b', 'c', '<b>d']) await start(name, '--snapshot-max-age', '1s');
  await visit(nodes[0]);
  await says('#problems', /Snapshots of .* were dropped \d+ s agoReason: .*(old|age)/);
  assert.equal(await stateOf('#health'), 'warn');
  await shootState('dropped');
  await forgetsOldSnapshots();
  await page.goto('about:blank');
  nodes.forEach(n => n.child.kill('SIGKILL'));
}

// forgetsOldSnapshots adds two hours to their age.
async function forgetsOldSnapshots() {
  await page.evaluate(() => {
    const real = window.fetch;
    window.fetch = async (path, options) => {
      const doc = await (await real(path, options)).json();
      for (const s of doc.snapshots || []) s.age_seconds += 7200;
      return Response.json(doc);
    };
  });
  await until(() => !document.getElementById('problems').textContent.includes('Snapshots'));
}

async function seesADeathAndALeave(nodes) {
  const [, nine, eleven] = nodes;
  eleven.child.kill('SIGKILL');
  const killed = Date.now();
  await healthIs('2 of 3 members are up');
  await until(() => /node-11 lost \d+ s ago: \S+/.test(document.getElementById('problems').textContent));
  console.log(`a killed member is shown as lost after ${((Date.now() - killed) / 1000).toFixed(1)} s`);
  await until(() => /node-11lost/.test(document.getElementById('events').textContent) && document.querySelector('#getsChart .mark.lost'));
  await shootForDocs();
  await looks('killed-');
  nine.child.kill('SIGTERM');
  const [code] = await nine.exited;
  assert.equal(code, 0, nine.logs());
  await healthIs('1 of 2 members are up'); // who leaves is not lost
  await until(() => /node-9left/.test(document.getElementById('events').textContent));
  await showsWhatAStopDoes(); // while a minute passes
  await visit(nodes[0]);
  await pause(Math.max(0, killed + 61_000 - Date.now()));
  await until(() => /\d min ago: /.test(document.querySelector('#members .lost')?.textContent));
  assert.deepEqual(await names(), ['node-10', 'node-11']);
}

// showsFailures uses a cluster of its own, whose origin fails every request.
async function showsFailures() {
  const origin = await startFailingOrigin(), nodes = [];
  closing.push(() => { origin.close(); origin.closeAllConnections(); nodes.forEach(n => n.child.kill('SIGKILL')); });
  const args = ['--group', 'pages=1MiB', '--origin', `http://127.0.0.1:${origin.address().port}/{key}`];
  for (const name of ['a', 'b', 'c']) nodes.push(await startNode(binary, name, [...args, ...(nodes.length ? ['--join', nodes[0].gossip] : [])]));
  await visit(nodes[0]);
  await healthIs('All 3 members are up');
  const stop = startCallers(nodes, 'pages');
  closing.unshift(stop);
  await says('#healthText', /^All 3 members are up, but the origin is failing and Gets are failing$/);
  await says('#problems', /^critical .*"pages".*500.*Remedy: .*Gets are failing: 100 % failed in the last 30 s \(origin error/);
  assert.equal(await stateOf('#health'), 'bad');
  assert.equal(await text('#sources h3'), 'Hit ratio0.0 %');
  await shootState('origin-fails');
  await stop();
  await keepsTheRingWhenAnOwnerDies(nodes);
}

// showsEncryption starts two members with a secret, then a third that does not encrypt, and a fourth
// with another secret.
async function showsEncryption() {
  assert.equal(await text('#encryption'), '· member traffic is not encrypted', 'without a secret');
  const dir = mkdtempSync(join(tmpdir(), 'p2pcache-secret-')), secret = join(dir, 'secret'), nodes = [];
  closing.push(() => { nodes.forEach(n => n.child.kill('SIGKILL')); rmSync(dir, {recursive: true}); });
  writeFileSync(secret, 'one secret of the cluster', {mode: 0o600});
  const add = async (name, ...args) => nodes.push(
    await startNode(binary, name, ['--secret-file', secret, ...args, ...(nodes.length ? ['--join', nodes[0].gossip] : [])]));
  await add('a');
  await add('b');
  await visit(nodes[0]);
  await says('#encryption', /encrypted with the secret$/);
  await add('c', '--encryption', 'off');
  await healthIs('All 3 members are up, but some traffic cannot be encrypted');
  await says('#problems', /^warning a and b: .*encryption.*Remedy: /);
  await says('#encryption', /not fully encrypted$/);
  await shootState('unencrypted');

  writeFileSync(join(dir, 'other'), 'not the secret of the cluster', {mode: 0o600});
  nodes.push(await startNode(binary, 'd', ['--secret-file', join(dir, 'other'), '--join', nodes[0].gossip]));
  await says('#problems', /warning a: rejecting gossip from 127\.0\.0\.1: .*same secret/);
  await visit(nodes.at(-1));
  await healthIs('This member has not joined the cluster');
  await says('#problems', /secret/);
  assert.equal(await stateOf('#health'), 'bad');
  await shootState('wrong-secret');
}

// pretend changes the member's JSON documents before the page reads them. edits maps a path to a
// function that runs in the page, and gets the document and data.
function pretend(edits, data) {
  const functions = Object.entries(edits).map(([path, edit]) => `${JSON.stringify(path)}: ${edit}`).join(', ');
  return page.evaluate(`{
    const real = window.realFetch ||= window.fetch, edits = {${functions}};
    window.fetch = async (path, options) => {
      const reply = await real.call(window, path, options);
      if (!edits[path]) return reply;
      const doc = await reply.json();
      edits[path](doc, ${JSON.stringify(data)});
      return Response.json(doc);
    };
  }`);
}

const rowsOf = selector => page.evaluate(selector => [...document.querySelectorAll(selector + ' tr')].map(row => [...row.cells].map(c => c.textContent).join('|')), selector);

// showsADatabaseOutage adds databases and their problems to what the members answer, because the
// command has none. Every Get fails meanwhile.
async function showsADatabaseOutage() {
  assert.ok(await withElement('#postgres', e => !e.checkVisibility()), 'no panel without a database');
  const members = ['node-10', 'node-11', 'node-9'];
  const problems = [
    {kind: 'database-lagging', critical: true, members, message: 'invalidations from database "shop" are 42s behind: connection refused', remedy: 'check that PostgreSQL is running'},
    {kind: 'triggers-lost', members: ['node-9'], message: 'table orders has missing triggers', remedy: "run SELECT p2pcache.watch('orders')"},
  ];
  const queries = [
    {database: 'shop', sql: 'SELECT id, price\n  FROM products WHERE category = $1', runs: 1200, reloads: 900},
    {database: 'shop', sql: hostile, runs: 3, reloads: 0},
  ];
  await pretend({
    'debug/sql': (doc, {queries}) => { doc.queries = queries; },
    'debug/cluster': (doc, {problems}) => {
      doc.problems = problems;
      for (const {name, stats} of doc.members.filter(m => m.stats)) {
        stats.databases = [
          {name: 'shop', lag_seconds: name === 'node-11' ? 42 : 40, max_lag_seconds: 15, resets: 1},
          {name: 'accounts', lag_seconds: 0.25, max_lag_seconds: 15, resets: 0},
        ];
        for (const g of stats.groups) Object.assign(g, {failed_gets: {behind: Object.values(g.gets).reduce((a, b) => a + b)}, gets: {}, peer_loads: 0});
      }
    },
  }, {problems, queries});
  await says('#healthText', /^All 3 members are up, but a database is down or lagging, Gets are failing, and there are more problems$/);
  await says('#problems', /^critical node-9, node-10 and node-11: invalidations .* refusedRemedy: check that PostgreSQL is runningGets are failing: .*\(change feed behind\)warning node-9: table orders .*Remedy: run /);
  assert.equal(await stateOf('#health'), 'bad');
  await says('#sources', /^Hit ratio0.0 %.*Failures100 %change feed behind100 %$/);
  await says('#groups', /^profiles[\d,]+0.0 %[1-9]/);
  await says('#members', /node-9.*2 problems.*node-10.*1 problem/);
  await says('#databases', /^shopbehind42 s of 15 snode-113accountscurrent0.25 s of 15 snode-\d+0$/);
  await until(() => document.querySelectorAll('#reloads tr').length === 2);
  assert.deepEqual(await rowsOf('#reloads'), ['SELECT id, price FROM products WHERE category = $1|900|1,200', `${hostile}|0|3`]);
  await shootState('problems');
  await look('dark', 700);
  await noFindings('problems, dark, 700 px');
  await look('light', 1360);
}

// showsProblemsAsText has a member send a warning that is long, and looks like markup.
async function showsProblemsAsText() {
  await page.reload(); // to forget the counts that were made up
  await pretend({
    'debug/cluster': (doc, text) => {
      doc.problems = [{kind: 'constructor', members: [text], message: text + 'x'.repeat(1e5), remedy: text, other_messages: [{member: text, text}]}];
    },
  }, hostile + unruly);
  await healthIs('All 3 members are up, but a member reports a problem');
  await says('#problems', /^warning <img .*line: <img .*bell\\x07.*x…On <img .*Remedy: <img /);
  assert.ok((await text('#problems')).length < 2000, 'a long text is cut off');
  assert.equal(await stateOf('#health'), 'warn');
  assert.equal(await page.evaluate(() => window.harmed), undefined);
}

// worksUnderAPrefix visits the first member through a proxy, without the slash after the prefix.
async function worksUnderAPrefix() {
  const member = first, proxy = await startProxy('/admin/cache', member.listen);
  closing.push(proxy.close);
  await visit(proxy, '/admin/cache');
  await showsTheCluster();
  await says('#safeText', /^(Yes|Not yet)$/);
  await says('#groups', /^profiles.*[1-9]/);
  const [entries] = await rowsOf('#groups').then(rows => rows.map(row => row.split('|').at(-2)));
  assert.match(entries, /^[1-9][\d,]*$/, 'entries of a group');
  assert.match((await rowsOf('#members'))[0].split('|').at(-3), /^[1-9][\d,]*$/, 'entries of a member');
  await getsAndRemoves();
  for (const link of await page.$$eval('footer a', links => links.map(a => a.href))) {
    const reply = await fetch(link);
    await reply.arrayBuffer();
    assert.equal(reply.status, 200, link);
  }
  assert.deepEqual(proxy.outside, [], 'requests outside of the prefix');
  await visit(member);
  await showsTheCluster();
}

// keepsTheRingWhenAnOwnerDies looks up a key of the last node, and kills that node.
async function keepsTheRingWhenAnOwnerDies(nodes) {
  const victim = nodes.at(-1);
  let owners = [];
  for (let i = 0; owners[0] !== victim.name; i++) {
    await byKeyboard('key' + i);
    owners = await page.$$eval('#found .holder b', names => names.map(b => b.textContent));
  }
  await says('#ringNote', new RegExp(`^${victim.name} owns`));
  victim.child.kill('SIGKILL');
  await until(name => !document.getElementById('ringText').textContent.includes(` ${name} `), victim.name);
  await shootState('owner-died');
  assert.match(await text('#ringNote'), new RegExp(`^${owners[1]} owns`), 'the next owner is highlighted');
  assert.ok(await withElement('#ring .arc.chosen', arc => arc.getBBox().width > 100), 'its parts are drawn');
  assert.equal(await page.$$eval('#ring .pin', pins => pins.length), 1);
}

// showsTotalsWithoutTraffic is what somebody sees who has tried curl a few times.
async function showsTotalsWithoutTraffic() {
  const member = await startNode(binary, 'idle', []);
  closing.push(() => member.child.kill('SIGKILL'));
  for (let i = 0; i < 4; i++) await (await fetch(`http://${member.listen}/_gocache/scores/Tom`)).text();
  await visit(member);
  await says('#gets', /^0$/);
  await says('#when', /all 4 since the start/);
  for (const part of ['#sources h3', '#members', '#groups']) await says(part, /75\.0 %/);
  await shootState('idle');
}

// showsWhatAMinorityWaitsFor pauses two of three members, which is no evidence of their death.
async function showsWhatAMinorityWaitsFor() {
  const seed = await startNode(binary, 'a', []);
  const others = await Promise.all(['b', 'c'].map(name => startNode(binary, name, ['--join', seed.gossip])));
  for (const member of [seed, ...others]) closing.push(() => member.child.kill('SIGKILL'));
  await visit(seed);
  await says('#view', /^View \d+ has 3 members, and its leader is [abc]\.$/);
  for (const member of others) member.child.kill('SIGSTOP');
  await says('#view', /no majority, and is waiting for b and c\.$/);
  await says('#problems', /waiting for b, c.*Remedy: .*members forget NAME/);
  await shootState('no-majority');
  for (const member of others) member.child.kill('SIGCONT');
  await says('#view', /has 3 members, and its leader is [abc]\.$/);
}

async function noticesThatTheNodeIsGone() {
  first.child.kill('SIGKILL');
  await until(() => document.getElementById('healthText').textContent === 'No response from node-10' && document.body.classList.contains('gone'));
  assert.match(await text('#problems'), /^since \d\d:\d\d:\d\d, for \d+ s/, 'since when');
  await noFindings('no answer');
  await shoot('no-answer');
}

// showsFaults waits for real deaths and outages, which takes minutes.
async function showsFaults(nodes) {
  await pause(8000); // for lines to draw
  await looks();
  await seesADeathAndALeave(nodes);
  assert.ok(await withElement('#differing', e => !e.checkVisibility()), 'equal groups are not listed');
  await noticesThatTheNodeIsGone();
  await page.goto('about:blank');
  await showsTotalsWithoutTraffic();
  await showsWhatAMinorityWaitsFor();
  await showsGroupsThatDiffer();
  await showsFailures();
  await showsEncryption();
}

try {
  const nodes = await start();
  const problems = await openPage();
  await showsTheCluster();
  await sourcesAddUp();
  await showsWrites();
  await says('#view', /^View \d+ has 3 members, and its leader is /);
  await checkLayout(page);
  await showsWritesInTrouble();
  await showsSQLCaches();
  await showsADatabaseOutage();
  await showsProblemsAsText();
  await worksUnderAPrefix();
  await looksKeysUp();
  await looksAnUnrulyKeyUp();
  await getsAndRemoves();
  await asksForNoOtherKey();
  await everythingIsReached();
  await byKeyboard('user:1');
  if (process.env.TEST_TIER === 'long') await showsFaults(nodes);
  await bindsActionsToTheirKeys(page.browser(), binary, closing, screenshots);
  await staysCurrent(page.browser(), binary, closing, screenshots);
  await showsAnyText(page.browser(), binary, closing, screenshots);
  await logsIn(page.browser(), binary, closing);
  assert.deepEqual(problems, [], 'what the browser complained of');
  console.log(`ok: screenshots are in ${screenshots}`);
} finally {
  for (const close of closing) await close();
}
