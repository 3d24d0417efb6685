// The login to a member that has the settings of the Kubernetes manifest.
import {once} from 'node:events';
import {mkdtempSync, rmSync, writeFileSync} from 'node:fs';
import {createServer} from 'node:http';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import assert from 'node:assert/strict';
import {patience} from './browser.mjs';
import {startNode, startOrigin, startProxy} from './cluster.mjs';

const token = 'the-token-of-clients';

const says = (page, selector, pattern) => page.waitForFunction(
  (selector, source) => new RegExp(source).test(document.querySelector(selector)?.textContent), {polling: 100}, selector, pattern.source);

// logIn answers the browser's dialog. Later requests have only what the browser remembers.
async function logIn(page, url, password) {
  await page.authenticate({username: 'anybody', password});
  const reply = await page.goto(url);
  await page.authenticate(null);
  return reply.status();
}

async function usesTheDashboard(page) {
  await says(page, '#healthText', /^The only member is up$/);
  await says(page, '#safeText', /^(Yes|Not yet)$/);
  await says(page, '#group', /pages/);
  await page.type('#key', 'home');
  await page.evaluate(() => document.getElementById('get').click());
  await says(page, '#found', /value of home/);
  await page.evaluate(() => document.getElementById('form').requestSubmit());
  await says(page, '#found', /Cached onpod owner/);
  await page.evaluate(() => { document.getElementById('remove').click(); document.getElementById('confirm').click(); });
  await says(page, '#found .result', /^Removed/);
}

async function tellsAWrongTokenFromNone(page, url) {
  const withoutLogin = await (await fetch(url, {headers: {Accept: 'text/html'}})).text();
  assert.doesNotMatch(withoutLogin, /wrong/);
  assert.match(withoutLogin, /client token as the password/);
  assert.equal(await logIn(page, url, 'wrong'), 401);
  await says(page, 'body', /^wrong client token[^]*client token as the password/);
  const headers = {Authorization: 'Basic ' + btoa('anybody:wrong')};
  for (const path of ['debug/ring', '_gocache/pages/home']) {
    assert.match(await (await fetch(url + path, {headers})).text(), /wrong client token/, path);
  }
}

async function explainsARotation(page) {
  await says(page, '#healthText', /^Logged out of pod$/);
  await says(page, '#problems', /token may have been rotated\. Reload the page to log in/);
  await says(page, '#pauseText', /^Logged out$/);
  await says(page, '#safe', /Unknown[^]*Logged out/);
  assert.doesNotMatch(await page.evaluate(() => document.body.innerText), /not responding|No response/);
}

// attempts run in a page of another origin. Each gets the URL of a group, and ends with the reply.
const attempts = {
  image: group => new Promise(done => Object.assign(new Image(), {onerror: done, onload: done, src: group + '/image'})),
  socket: group => new Promise(done => { new WebSocket(group.replace('http', 'ws') + '/socket').onclose = done; }),
  post: group => fetch(group, {method: 'POST', mode: 'no-cors', credentials: 'include', body: '\n\x04post'}).catch(() => {}),
  put: group => fetch(group + '/kept', {method: 'PUT', credentials: 'include', body: 'changed'}).catch(() => {}),
  purge: group => fetch(group, {method: 'DELETE', credentials: 'include'}).catch(() => {}),
};

function submitForm(group) {
  const form = Object.assign(document.createElement('form'), {method: 'POST', action: group});
  document.body.append(form);
  form.submit();
}

// refusesAnotherOrigin logs in before each attempt, because a browser forgets a refused password.
async function refusesAnotherOrigin(page, site, forwarded) {
  const group = `http://${forwarded.listen}/_gocache/pages`;
  const visitLoggedIn = async () => {
    assert.equal(await logIn(page, `http://${forwarded.listen}/`, token), 200);
    await page.goto(site);
  };
  const start = forwarded.replies.length;
  for (const attempt of Object.values(attempts)) {
    await visitLoggedIn();
    await page.evaluate(attempt, group);
  }
  await visitLoggedIn();
  await Promise.all([page.waitForNavigation(), page.evaluate(submitForm, group)]);
  const replies = forwarded.replies.slice(start).filter(r => r.path.startsWith('/_gocache/'));
  assert.deepEqual(replies.filter(r => r.status < 400), [], `served for ${site}`);
  assert.ok(replies.some(r => r.method === 'POST' && r.hasPassword), `the browser sent no password for ${site}`);
}

async function followsALink(page, site, url) {
  await logIn(page, url, token);
  await page.goto(site);
  await Promise.all([page.waitForNavigation(), page.evaluate(url => { location.href = url; }, url)]);
  await says(page, '#healthText', /^The only member is up$/);
}

// logsIn adds to closing the functions that stop what it has started.
export async function logsIn(browser, binary, closing) {
  const dir = mkdtempSync(join(tmpdir(), 'page-login-')), tokenFile = join(dir, 'token'), secretFile = join(dir, 'secret');
  closing.push(() => rmSync(dir, {recursive: true}));
  writeFileSync(tokenFile, token, {mode: 0o600});
  writeFileSync(secretFile, 'one secret of the cluster', {mode: 0o600});
  const origin = await startOrigin({}), loaded = [];
  origin.on('request', request => loaded.push(request.url));
  const site = createServer((_, response) => response.writeHead(200, {'Content-Type': 'text/html'}).end('<p>Another site'));
  await once(site.listen(0, '127.0.0.1'), 'listening');
  for (const server of [origin, site]) closing.push(() => { server.close(); server.closeAllConnections(); });
  const member = await startNode(binary, 'pod', [
    '--secret-file', secretFile, '--client-token-file', tokenFile,
    '--group', 'pages=1MiB', '--origin', `http://127.0.0.1:${origin.address().port}/{key}`,
  ]);
  closing.push(() => member.child.kill('SIGKILL'));
  const forwarded = await startProxy('', member.listen); // has another port, as kubectl port-forward may
  closing.push(forwarded.close);
  const url = `http://${forwarded.listen}/`;
  const kept = async options => (await fetch(`${url}_gocache/pages/kept`, {...options, headers: {Authorization: `Bearer ${token}`}})).text();
  await kept({method: 'PUT', body: 'unchanged'});

  const context = await browser.createBrowserContext(), page = await context.newPage();
  page.setDefaultTimeout(patience);
  await tellsAWrongTokenFromNone(page, url);
  assert.equal(await logIn(page, url, token), 200);
  await usesTheDashboard(page);

  // For a browser, the first is the same site as the dashboard, and the second is not.
  const sites = ['127.0.0.1', 'localhost'].map(host => `http://${host}:${site.address().port}/`);
  for (const other of sites) await refusesAnotherOrigin(page, other, forwarded);
  assert.equal(await kept(), 'unchanged');
  assert.deepEqual(loaded, ['/home']);
  await followsALink(page, sites[1], url);

  writeFileSync(tokenFile, 'the-next-token');
  member.child.kill('SIGHUP');
  await explainsARotation(page);
  await page.goto(`http://anybody:the-next-token@${forwarded.listen}/`);
  await says(page, '#healthText', /^The only member is up$/);
  await context.close();
  member.child.kill('SIGKILL');
}
