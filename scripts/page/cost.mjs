// Measures what an open page costs a node that has 99 peers.
//
//   npm --prefix scripts/page ci && go build -o bin/p2pcache ./cmd/p2pcache
//   node scripts/page/cost.mjs bin/p2pcache
//
// The peers are stand-ins in this process. They answer with what a real member counts.
import {createServer} from 'node:http';
import {once} from 'node:events';
import assert from 'node:assert/strict';
import {openBrowser} from './browser.mjs';
import {startCallers, startNode, startOrigin} from './cluster.mjs';

const [, , binary] = process.argv;
const members = 100, seconds = 60, most = 0.01;
const groups = ['--group', 'profiles=2MiB,ttl=1m', '--group', 'sessions=1MiB'];
const pause = ms => new Promise(resolve => setTimeout(resolve, ms));

// record returns the pages of a member that has served callers for a while.
async function record() {
  const origin = await startOrigin({}), node = await startNode(binary, 'real', [...groups, '--origin', `http://127.0.0.1:${origin.address().port}/{key}`]);
  const stop = startCallers([node], 'profiles');
  await pause(15_000);
  const pages = new Map();
  for (const path of ['/debug/stats', '/debug/hot/own', '/debug/history/own']) pages.set(path, await (await fetch(`http://${node.listen}${path}`)).text());
  await stop();
  node.child.kill('SIGKILL');
  origin.close();
  origin.closeAllConnections();
  return pages;
}

async function startStandIn(pages) {
  const server = createServer((request, response) => {
    response.statusCode = pages.has(request.url) ? 200 : 404;
    response.end(pages.get(request.url));
  });
  server.keepAliveTimeout = 60_000; // as a member's
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return server;
}

async function cpuSeconds(node) {
  const metrics = await (await fetch(`http://${node.listen}/metrics`)).text();
  return Number(/^process_cpu_seconds_total (\S+)/m.exec(metrics)[1]);
}

const pages = await record(), standIns = [];
while (standIns.length < members - 1) standIns.push(await startStandIn(pages));
const peers = standIns.map(s => `http://127.0.0.1:${s.address().port}`).join(',');
const node = await startNode(binary, 'measured', [...groups, '--peers', peers]), browser = await openBrowser();

// share returns which part of a core the node uses for a while.
async function share() {
  const before = await cpuSeconds(node);
  await pause(seconds * 1000);
  return (await cpuSeconds(node) - before) / seconds;
}

try {
  const idle = await share();
  const page = await browser.newPage();
  await page.goto(`http://${node.listen}/`);
  await page.waitForFunction(want => document.getElementById('healthText').textContent === want, {}, `All ${members} members are up`);
  await pause(5000); // the history is asked for only once
  const busy = await share(), percent = part => (part * 100).toFixed(2) + ' % of a core';
  console.log(`with ${members} members, the page costs a node ${percent(busy - idle)}; without it, the node uses ${percent(idle)}`);
  assert.ok(busy - idle < most, `want less than ${percent(most)}`);
} finally {
  await browser.close();
  node.child.kill('SIGKILL');
  standIns.forEach(s => { s.close(); s.closeAllConnections(); });
}
