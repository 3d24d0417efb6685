// The page says what is so now: during an outage, while it is used, and after a restart.
import {execFile} from 'node:child_process';
import {once} from 'node:events';
import {join} from 'node:path';
import {setTimeout as pause} from 'node:timers/promises';
import {promisify} from 'node:util';
import assert from 'node:assert/strict';
import {openTab} from './browser.mjs';
import {startNode, startOrigin} from './cluster.mjs';

const isLong = process.env.TEST_TIER === 'long';

const read = async (member, path) => (await fetch(`http://${member.listen}/${path}`)).text();
const get = (member, key) => read(member, '_gocache/pages/' + key);

// oneKeyOfEach returns a key for each member, so that no member sees two keys fail.
async function oneKeyOfEach(members) {
  const keys = new Map();
  for (let i = 0; keys.size < members.length; i++) {
    const {owners} = JSON.parse(await read(members[0], `debug/key?group=pages&key=k${i}`));
    keys.set(owners[0].name, 'k' + i);
  }
  return [...keys.values()];
}

async function explainsADeadOrigin(tab, members, origin, binary, screenshots) {
  const keys = await oneKeyOfEach(members), {port} = origin.address();
  origin.close();
  for (const key of keys) await get(members[0], key);
  const explanation = /warning a, b and c: the origin of group "pages" is failing: .*connection refused.*Remedy: /;
  await tab.says('#problems', explanation);
  await tab.says('#healthText', /^All 3 members are up, but .*the origin is failing/);
  assert.match(await read(members[1], 'metrics'), /^p2pcache_problems\{kind="origin-failing",severity="warning"\} 1$/m);
  const {stdout, stderr} = await promisify(execFile)(binary, ['members', '--server', members[0].listen]);
  assert.match(stdout + stderr, /the origin of group "pages" is failing: .*connection refused/);
  await tab.shoot(join(screenshots, 'dead-origin'));
  if (isLong) {
    await pause(40_000); // longer than the page counts failures
    await tab.says('#problems', explanation);
  }
  await once(origin.listen(port, '127.0.0.1'), 'listening');
  for (const key of keys) await get(members[0], key);
  await tab.until(() => !document.getElementById('problems').textContent.includes('the origin of group'));
}

const select = (tab, selector) => tab.page.evaluate(selector => getSelection().selectAllChildren(document.querySelector(selector)), selector);
const selected = tab => tab.page.evaluate(() => getSelection().toString());

// followsHotKeys lets a key overtake the one with the focus, and then fall behind it again.
async function followsHotKeys(tab, member) {
  const refresh = () => tab.page.evaluate(() => askHot().catch(() => {})); // or else it would take ten seconds
  const getUntilFirst = async key => {
    for (let i = 0; await tab.text('#requested .key') !== key; i++) {
      assert.ok(i < 100, `${key} never becomes the hottest key`);
      await Promise.all(Array.from({length: 50}, () => get(member, key)));
      await refresh();
    }
  };
  await getUntilFirst('clicked');
  await tab.page.click('#requested .key');
  for (const key of ['other', 'clicked']) {
    await getUntilFirst(key);
    assert.equal(await tab.page.evaluate(() => document.activeElement.textContent), 'clicked', 'the focus');
  }
  await tab.page.evaluate(() => document.querySelectorAll('#requested .key')[1].click());
  await tab.says('#found', /^Key other in group pagesOwner/);
}

async function keepsSelections(tab) {
  for (const selector of ['#groups b', '#events b', '#self', '#sources span']) {
    await select(tab, selector);
    const before = await selected(tab);
    assert.notEqual(before, '');
    await tab.page.evaluate(() => Promise.allSettled([askHealth(), askNumbers()]));
    assert.equal(await selected(tab), before, selector);
  }
}

async function showsALossUnderASelection(tab, victim) {
  await select(tab, '#members tr:last-child b');
  victim.child.kill('SIGKILL');
  await tab.says('#members tr:last-child .pill', isLong ? /^lost$/ : /^(lost|unresponsive)$/);
  assert.equal(await selected(tab), victim.name);
}

async function admitsStaleParts(tab) {
  await tab.page.evaluate(() => {
    window.realFetch = fetch;
    window.fetch = (path, options) => path === 'debug/cluster' ? Promise.reject(new Error()) : window.realFetch.call(window, path, options);
  });
  await tab.says('#pauseText', /^Partly stale$/);
  await tab.page.evaluate(() => { window.fetch = window.realFetch; });
  await tab.says('#pauseText', /^Live$/);
}

// staysCurrent adds to closing the functions that stop what it has started.
export async function staysCurrent(browser, binary, closing, screenshots) {
  const origin = await startOrigin({}), members = [];
  const stop = () => { members.forEach(m => m.child.kill('SIGKILL')); origin.close(); origin.closeAllConnections(); };
  closing.push(stop);
  const common = ['--group', 'pages=1MiB', '--origin', `http://127.0.0.1:${origin.address().port}/{key}`];
  const start = async (name, ...args) => members.push(await startNode(binary, name, [...common, ...args]));
  await start('a');
  for (const name of ['b', 'c']) await start(name, '--join', members[0].gossip);
  const tab = await openTab(browser, members[0]);
  await tab.says('#view', /has 3 members/);

  await explainsADeadOrigin(tab, members, origin, binary, screenshots);
  await followsHotKeys(tab, members[0]);
  await keepsSelections(tab);
  await admitsStaleParts(tab);
  await showsALossUnderASelection(tab, members[2]);

  await tab.says('#events', /joined/);
  for (const m of members) m.child.kill('SIGKILL');
  await members[0].exited;
  await tab.says('#pauseText', /^Offline$/);
  await start('a', '--listen', members[0].listen);
  await tab.says('#events', /^None since this member started\.$/);
  await tab.says('#pauseText', /^Live$/);
  await tab.close();
  stop();
}
