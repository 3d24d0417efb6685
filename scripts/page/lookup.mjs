// Each confirmation and result belongs to the group and the key that it names.
import {mkdtempSync, rmSync, writeFileSync} from 'node:fs';
import {tmpdir} from 'node:os';
import {join} from 'node:path';
import assert from 'node:assert/strict';
import {patience} from './browser.mjs';
import {startNode, startOrigin} from './cluster.mjs';

const token = 'sess:0123456789abcdef';

let page, screenshots;
const requests = []; // all for keys, such as "DELETE /_gocache/rows/a"

const until = (what, ...args) => page.waitForFunction(what, {polling: 100}, ...args);
const found = () => page.evaluate(() => document.getElementById('found').textContent);
const says = want => until(want => document.getElementById('found').textContent.includes(want), want);
const click = selector => page.evaluate(selector => document.querySelector(selector).click(), selector);
const shoot = name => page.screenshot({path: join(screenshots, name + '.png'), fullPage: true});

async function choose(group, key) {
  await page.select('#group', group);
  await page.evaluate(() => {
    document.getElementById('encoded').checked = false;
    document.getElementById('key').select();
  });
  await page.keyboard.type(key);
}

async function askToRemove() {
  await choose('rows', 'a');
  await click('#remove');
  assert.equal(await found(), 'Key a in group rowsRemove this key from all members?Confirm removeCancel');
}

async function withdrawsTheConfirmation() {
  const changes = {
    'another group': () => page.select('#group', 'sessions'),
    'another key': () => page.type('#key', 'b'),
    'another encoding': () => click('#encoded'),
    'a hot key': () => click('#requested button.key'),
    'a masked key': () => click('#requested .masked'),
    'Cancel': () => click('#cancel'),
  };
  for (const [name, change] of Object.entries(changes)) {
    await askToRemove();
    await change();
    assert.equal(await page.$('#confirm'), null, `the confirmation survives ${name}`);
  }
}

async function removesOnlyWhatIsConfirmed() {
  await askToRemove();
  await page.click('#remove', {count: 2});
  for (let i = 0; i < 3; i++) await page.keyboard.down('Enter'); // a held key repeats
  await page.keyboard.up('Enter');
  await says('Confirm remove');
  await shoot('confirm');
  assert.deepEqual(requests.filter(r => r.startsWith('DELETE')), [], 'removed without a confirmation');

  await page.evaluate(() => { document.getElementById('key').value = 'b'; }); // without an event
  await page.click('#confirm', {count: 2});
  await says('Key a in group rowsRemoved from all members.');
  assert.deepEqual(requests.filter(r => r.startsWith('DELETE')), ['DELETE /_gocache/rows/a']);
}

async function masksKeysWithoutAnOrigin() {
  assert.ok(!(await page.content()).includes(token), 'the page shows a session token');
  const masks = await page.evaluate(() => [...document.querySelectorAll('#requested .masked')].map(e => e.textContent));
  assert.equal(new Set(masks).size, 2, `${masks} stand for two keys`);
  await choose('rows', 'a');
  const before = requests.length;
  await click('#requested .masked');
  await click('#largest .masked');
  await click('#get');
  await says('value of a');
  assert.deepEqual(requests.slice(before), ['GET /_gocache/rows/a'], 'a click on a mask has asked for a key, or changed the form');
}

// holdReply keeps the next reply for the key "slow" from the page. The function that it returns
// delivers the reply, and waits until the page has handled it.
async function holdReply() {
  await page.evaluate(() => {
    const {fetch} = window;
    window.held = new Promise(hold => {
      window.fetch = async (url, options) => {
        if (!url.endsWith('slow')) return fetch(url, options);
        window.fetch = fetch;
        const reply = await fetch(url, options), body = await reply.text();
        await new Promise(deliver => hold(deliver));
        const {ok, status, headers} = reply; // with a body that takes no time to read
        return {ok, status, headers, text: () => body, json: () => JSON.parse(body), arrayBuffer: () => new TextEncoder().encode(body)};
      };
    });
  });
  return () => page.evaluate(async () => {
    (await window.held)();
    await new Promise(done => setTimeout(done));
  });
}

// movesOnBeforeTheReply returns what the page shows after a late reply, beside the later key's value.
async function movesOnBeforeTheReply(...buttons) {
  const deliver = await holdReply();
  await choose('rows', 'slow');
  for (const button of buttons) await click(button);
  await choose('rows', 'b');
  await click('#get');
  await says('value of b');
  const before = await found();
  assert.match(before, /^Key b in group rows/);
  await deliver();
  const after = await found();
  assert.ok(after.startsWith(before), `the late reply has replaced the result: ${after}`);
  assert.equal(await page.$('#ring .pin'), null, 'the ring marks the earlier key');
  return after.slice(before.length);
}

async function keepsLateRepliesApart() {
  assert.equal(await movesOnBeforeTheReply('#get'), '');
  assert.equal(await movesOnBeforeTheReply('#form .primary'), '');
  assert.equal(await movesOnBeforeTheReply('#remove', '#confirm'), 'Key slow in group rowsRemoved from all members.');
  await shoot('late-removal');
}

export async function bindsActionsToTheirKeys(browser, binary, closing, directory) {
  const origin = await startOrigin({});
  closing.push(() => { origin.close(); origin.closeAllConnections(); });
  const dir = mkdtempSync(join(tmpdir(), 'page-')), config = join(dir, 'p2pcache.yaml');
  closing.push(() => rmSync(dir, {recursive: true}));
  writeFileSync(config, JSON.stringify({groups: {
    rows: {size: '1MiB', origin: `http://127.0.0.1:${origin.address().port}/{key}`},
    sessions: {size: '1MiB', origin: 'none'},
  }}));
  const member = await startNode(binary, 'one', ['--config', config]);
  closing.push(() => member.child.kill('SIGKILL'));
  for (const path of ['rows/hot', `sessions/${token}`, `sessions/${token}2`]) {
    const url = `http://${member.listen}/_gocache/${path}`;
    await (await fetch(url, {method: 'PUT', body: 'v'})).text();
    await (await fetch(url)).text();
  }

  screenshots = directory;
  page = await browser.newPage();
  page.setDefaultTimeout(patience);
  const errors = [];
  page.on('pageerror', e => errors.push(e.message));
  page.on('request', r => {
    const {pathname} = new URL(r.url());
    if (/^\/(_gocache|debug\/key)/.test(pathname)) requests.push(`${r.method()} ${pathname}`);
  });
  await page.setViewport({width: 1360, height: 900});
  await page.goto(`http://${member.listen}/`);
  await until(() => document.querySelector('#requested .masked') && document.querySelector('#group option[value=sessions]'));

  await masksKeysWithoutAnOrigin();
  await withdrawsTheConfirmation();
  await removesOnlyWhatIsConfirmed();
  await keepsLateRepliesApart();
  assert.deepEqual(errors, []);
  await page.close();
}
