// Checks in a real browser that an object with a script cannot reach the node that serves it, that
// another site reads an object only if its origin allows that, and that the admin dashboard counts
// downloads and reads only the beginning of a large object.
//
//   npm --prefix scripts/page ci && go build -o bin/p2pcache ./cmd/p2pcache
//   node scripts/page/objects.mjs bin/p2pcache [SCREENSHOT.png]
//
// The browser talks to the node through a proxy, which records the requests. Each page is also
// opened without its Content-Security-Policy, to show that its script would otherwise succeed.
import {mkdtempSync, rmSync, truncateSync, writeFileSync} from 'node:fs';
import {createServer, request} from 'node:http';
import {once} from 'node:events';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import assert from 'node:assert/strict';
import {openBrowser, patience} from './browser.mjs';
import {startNode} from './cluster.mjs';

const [, , binary, screenshot] = process.argv;
if (!binary) throw new Error('usage: node objects.mjs BINARY [SCREENSHOT]');

// The requests are synchronous, so they have been answered when the page has loaded.
const script = `for (const [method, path] of [['GET', '/'], ['GET', '/_gocache/notes/read'], ['PUT', '/_gocache/notes/written'], ['DELETE', '/_gocache/notes/removed']]) {
  const call = new XMLHttpRequest();
  call.open(method, path, false);
  call.send('x');
}`;
const calls = ['GET /', 'GET /_gocache/notes/read', 'PUT /_gocache/notes/written', 'DELETE /_gocache/notes/removed'];
const files = {
  'page.html': `<!doctype html><link rel=stylesheet href=site.css><img src=dot.png><script>${script}</script>
    <form method=post action=/_gocache/notes><button>send</button></form>`,
  'image.svg': `<svg xmlns="http://www.w3.org/2000/svg"><script>${script}</script></svg>`,
  'site.css': 'body { color: rgb(1, 2, 3) }',
  'dot.png': Buffer.from('iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==', 'base64'),
};

const closing = [];

// startProxy forwards to a node. It records all requests but those for objects and the icon.
async function startProxy(node, keepPolicy) {
  const seen = [];
  const server = createServer((from, to) => {
    if (!/^\/(_gocache\/site\/|favicon)/.test(from.url)) seen.push(`${from.method} ${from.url}`);
    from.pipe(request(`http://${node.listen}${from.url}`, {method: from.method, headers: from.headers}, reply => {
      if (!keepPolicy) delete reply.headers['content-security-policy'];
      reply.pipe(to.writeHead(reply.statusCode, reply.headers));
    }).on('error', () => to.destroy()));
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  closing.unshift(() => { server.close(); server.closeAllConnections(); });
  return {seen, site: `http://127.0.0.1:${server.address().port}/_gocache/site/`};
}

async function check(page, node, keepPolicy) {
  const {seen, site} = await startProxy(node, keepPolicy);
  for (const name of ['image.svg', 'page.html']) {
    await page.goto(site + name);
    assert.deepEqual(seen.splice(0), keepPolicy ? [] : calls, `the requests of ${name}`);
    assert.equal(await page.evaluate(() => origin === 'null'), keepPolicy, `${name} has an origin of its own`);
  }
  assert.equal(await page.evaluate(() => getComputedStyle(document.body).color), 'rgb(1, 2, 3)', 'the stylesheet applies');
  assert.equal(await page.evaluate(() => document.images[0].naturalWidth), 1, 'the image is shown');

  const blocked = new Promise(resolve => page.on('console', m => /Blocked form submission/.test(m.text()) && resolve()));
  await Promise.all([Promise.race([blocked, page.waitForNavigation()]), page.click('button')]);
  assert.deepEqual(seen, keepPolicy ? [] : ['POST /_gocache/notes'], 'the requests of the form');
}

async function previewsALargeObject(page, node, dir) {
  writeFileSync(join(dir, 'large'), 'begins here');
  truncateSync(join(dir, 'large'), 64 * 2 ** 30); // sparse, so it takes no room
  page.setDefaultTimeout(patience);
  await page.goto(`http://${node.listen}/`);
  await page.waitForSelector('#group option[value=site]');
  await page.select('#group', 'site');
  await page.type('#key', 'large');
  await page.$eval('#get', button => button.click());
  await page.waitForSelector('#found :is(dl, .say)');
  assert.match(await page.$eval('#found .result', e => e.textContent), /^Value64.0 GiB0000 .*begins here/);
}

// startOrigin serves objects of 50 chunks. Other sites may read "open", and "broken" always fails.
async function startOrigin() {
  const data = Buffer.alloc(50 * 2 ** 16);
  const server = createServer((from, to) => {
    if (from.url === '/broken') return to.writeHead(403).end();
    const range = /(\d+)-(\d+)/.exec(from.headers.range);
    if (!range) return to.end(); // the other site's page
    const first = Number(range[1]), part = data.subarray(first, Number(range[2]) + 1);
    to.writeHead(206, {
      'Content-Range': `bytes ${first}-${first + part.length - 1}/${data.length}`, 'Content-Length': part.length, 'ETag': '"1"',
      ...(from.url === '/open' && {'Access-Control-Allow-Origin': '*'}),
    }).end(part);
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  closing.unshift(() => { server.close(); server.closeAllConnections(); });
  return `http://127.0.0.1:${server.address().port}/`;
}

async function countsTheDownloadsOfAnotherSite(page) {
  const origin = await startOrigin();
  const node = await startNode(binary, 'node-2', ['--group', 'films=64MiB,chunk=64KiB', '--origin', origin + '{key}']);
  closing.unshift(() => node.child.kill('SIGKILL'));
  page.setDefaultTimeout(patience);
  await page.goto(origin);
  const read = (path, method = 'GET') => page.evaluate(
    (url, method) => fetch(url, {method}).then(reply => reply.arrayBuffer()).then(body => body.byteLength, () => 'refused'),
    `http://${node.listen}${path}`, method);
  // The browser keeps the first reply, so the others are 304s and add no bytes.
  for (let i = 0; i < 3; i++) assert.equal(await read('/_gocache/films/open'), 50 * 2 ** 16);
  assert.equal(await read('/_gocache/films/open', 'DELETE'), 'refused');
  for (const path of ['/_gocache/films/broken', '/debug/stats', '/metrics', '/']) assert.equal(await read(path), 'refused', path);
  assert.equal(await read('/_gocache/films/closed', 'HEAD'), 'refused');

  await page.setViewport({width: 1280, height: 900});
  await page.goto(`http://${node.listen}/`);
  await page.waitForSelector('#objects:not([hidden]) td');
  const cells = selector => page.$$eval(selector, all => all.map(e => e.textContent));
  assert.deepEqual((await cells('#downloads td')).toSpliced(1, 1), ['films', '5', '40.0 %', '3.1 MiB', '1']);
  await page.waitForSelector('#requested button');
  assert.deepEqual(await cells('#requested button'), ['open', 'broken', 'closed']);
  assert.equal((await fetch(`http://${node.listen}/_gocache/films/broken`)).status, 502);
  await page.waitForFunction(() => /Downloads failed/.test(document.getElementById('problems').textContent));
  if (screenshot) await page.screenshot({path: screenshot, fullPage: true});
}

try {
  const dir = mkdtempSync(join(tmpdir(), 'p2pcache-objects-'));
  closing.unshift(() => rmSync(dir, {recursive: true}));
  for (const [name, content] of Object.entries(files)) writeFileSync(join(dir, name), content);
  const node = await startNode(binary, 'node-1', ['--group', 'site=8MiB,chunk=1MiB', '--group', 'notes=1MiB', '--origin', `file:${dir}`]);
  closing.unshift(() => node.child.kill('SIGKILL'));
  const browser = await openBrowser();
  closing.unshift(() => browser.close());
  for (const keepPolicy of [true, false]) {
    const page = await browser.newPage();
    page.setDefaultTimeout(patience);
    await check(page, node, keepPolicy);
  }
  await previewsALargeObject(await browser.newPage(), node, dir);
  await countsTheDownloadsOfAnotherSite(await browser.newPage());
  console.log('objects: no script and no form reaches the node; without the policy, all do');
} finally {
  for (const close of closing) await close();
}
