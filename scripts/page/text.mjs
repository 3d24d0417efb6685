// Names, keys, values and errors of any length and language can be read, and so can small figures.
import {join} from 'node:path';
import assert from 'node:assert/strict';
import {openTab} from './browser.mjs';
import {startNode, startOrigin} from './cluster.mjs';

const group = 'customer_profiles_with_permissions_'.repeat(5) + 'v2';
const name = 'p2pcache_production_eu_central_1_'.repeat(5) + 'x2x4z';
const longKey = 'k'.repeat(1500);

// Each value has its preview: the text, or the offset of the dump's last line, and what is omitted.
const values = {
  japanese: ['語'.repeat(3072), /^語{1365}\n… 5,121 more bytes$/],
  emoji: ['a' + '😀'.repeat(1024), /^a(😀){1023}\n… 4 more bytes$/],
  whole: ['語\t語\n語', /^語\t語\n語$/],
  binary: [Buffer.alloc(9216), /\n01f0 .*\n… 8,704 more bytes$/],
  small: [Buffer.alloc(513), /\n01f0 .*\n… 1 more byte$/],
  incomplete: [Buffer.from('語').subarray(0, 2), /^0000 {2}E8 AA +··$/],
};

const press = (tab, button, key) => tab.page.evaluate((button, key) => {
  document.getElementById('key').value = key;
  document.querySelector(button).click();
}, button, key);

async function previewsValues(tab) {
  for (const [key, [, preview]] of Object.entries(values)) {
    await press(tab, '#get', key);
    await tab.says('#found pre', preview);
  }
}

async function refusesToRemoveNoKey(tab) {
  await press(tab, '#remove', '');
  await tab.says('#found .say.bad', /^Enter the key to remove/);
  assert.equal(await tab.page.$('#confirm'), null);
}

// showsLowRates lets the member's counts be those of ten minutes.
async function showsLowRates(tab) {
  const rates = await tab.page.evaluate(async () => {
    showHot({...await ask('debug/hot', 60_000), seconds: 600});
    return [...document.querySelectorAll('#requested .num')].map(cell => Number(cell.textContent));
  });
  assert.ok(rates.length && rates.every(rate => rate > 0), `the rates are ${rates}`);
}

// overflowing runs in the page. It lists the boxes whose content is wider than they are.
function overflowing() {
  const boxes = [document.documentElement, ...document.querySelectorAll('header, section')];
  return boxes.filter(e => e.scrollWidth > e.clientWidth + 1).map(e => e.className || e.tagName);
}

async function fitsAllScreens(tab) {
  for (const width of [320, 390, 700, 1280]) {
    await tab.page.setViewport({width, height: 900});
    await tab.page.evaluate(() => showCharts()); // the event of a resize may not have arrived yet
    assert.deepEqual(await tab.page.evaluate(overflowing), [], `${width} px`);
  }
}

// showsAnyText adds to closing the functions that stop what it has started.
export async function showsAnyText(browser, binary, closing, screenshots) {
  const origin = await startOrigin(Object.fromEntries(Object.entries(values).map(([key, [value]]) => [key, value]))), members = [];
  const stopOrigin = () => { origin.close(); origin.closeAllConnections(); };
  const stopMembers = () => members.forEach(m => m.child.kill('SIGKILL'));
  closing.push(stopOrigin, stopMembers);
  const args = ['--group', group + '=1MiB', '--origin', `http://127.0.0.1:${origin.address().port}/{key}`];
  members.push(await startNode(binary, name, args));
  members.push(await startNode(binary, 'p2pcache-7d9f8c6b5d-k8w5n', [...args, '--group', `z${group}=1MiB`, '--join', members[0].gossip]));
  const tab = await openTab(browser, members[0]);
  await tab.says('#view', /has 2 members/);
  await tab.says('#group', /^customer/);

  await previewsValues(tab);
  await refusesToRemoveNoKey(tab);
  await press(tab, '#get', longKey);
  await tab.says('#found pre', /^value of k/);
  await showsLowRates(tab);
  await tab.until(() => askGroups().then(() => view.differing.length, () => false));
  await fitsAllScreens(tab);

  stopOrigin();
  await press(tab, '#get', longKey.slice(1200));
  await tab.says('#found .say.bad', /^HTTP status 502: /);
  assert.doesNotMatch(await tab.text('#found'), /\\x0a/);
  await tab.says('#problems', /the origin of group "customer/);
  await fitsAllScreens(tab);
  await tab.shoot(join(screenshots, 'long-names'));

  stopMembers();
  await tab.says('#healthText', /^No response from p2pcache_/);
  await fitsAllScreens(tab);
  await tab.close();
}
