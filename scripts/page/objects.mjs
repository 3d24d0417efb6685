// Checks in a real browser that an object with a script cannot reach the node that serves it, and
// that the operator's page reads only the beginning of a large object.
//
//   npm --prefix scripts/page ci && go build -o bin/p2pcache ./cmd/p2pcache
//   node scripts/page/objects.mjs bin/p2pcache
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

const [, , binary] = process.argv;
if (!binary) throw new Error('usage: node objects.mjs BINARY');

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
  await page.waitForSelector('#found > *');
  assert.match(await page.$eval('#found', e => e.textContent), /^Value64.0 GiB0000 .*begins here/);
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
  console.log('objects: no script and no form reaches the node; without the policy, all do');
} finally {
  for (const close of closing) await close();
}
