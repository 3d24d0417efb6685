// The box to look a key up, get it or remove it. Keys are bytes: what is typed is taken as UTF-8,
// or with %XX for single bytes.

// The preview has the first bytes of a value: as text, or fewer as a dump.
const preview = 4096, dumped = 512;

const hex = b => b.toString(16).toUpperCase().padStart(2, '0');
const inPath = b => /[A-Za-z0-9_~.-]/.test(String.fromCharCode(b)) && b < 128 ? String.fromCharCode(b) : '%' + hex(b);

// typedKey returns the typed key, percent-encoded byte by byte.
function typedKey() {
  const text = $('key').value, parts = [];
  for (let i = 0; i < text.length;) {
    const encoded = $('encoded').checked ? /^%[0-9a-f]{2}/i.exec(text.slice(i)) : null;
    if (encoded) { parts.push(encoded[0].toUpperCase()); i += 3; continue; }
    const char = String.fromCodePoint(text.codePointAt(i));
    parts.push(...[...new TextEncoder().encode(char)].map(inPath));
    i += char.length;
  }
  return parts.join('');
}

const typedGroup = () => [...new TextEncoder().encode($('group').value)].map(inPath).join('');

// valuePath is where the key's value is; '' where a browser would ask for another, because it
// resolves one or two dots, encoded or not.
function valuePath(task) {
  const names = [task.group, task.key];
  return names.some(name => /^(\.|%2E){1,2}$/i.test(name)) ? '' : '_gocache/' + names.join('/');
}

const say = (kind, text) => make('p', 'say ' + kind, text);
const sayError = async (reply, prefix = '') => say('bad', prefix + (reply.status === 401 ? 'Logged out. ' + logInAgain : await errorOf(reply)));
const fact = (list, name, ...values) => list.append(make('dt', '', name), make('dd', '', null, ...values));
const member = (name, note) => make('span', 'holder', null, make('b', '', name), ...(note ? [make('span', 'muted', ' ' + note)] : []));

const lifeLeft = s => s > 0 ? 'expires in ' + (s < 120 ? s.toFixed(1) + ' s' : duration(s)) : 'never expires';
const heldText = {local: 'owner or replica', hot: 'near-cache copy', stale: 'stale'};

async function lookUp(task) {
  const reply = await fetch(`debug/key?group=${task.group}&key=${task.key}`, {cache: 'no-store'});
  if (!reply.ok) { task.show(await sayError(reply)); return; }
  const doc = await reply.json(), list = make('dl'), [owner, ...next] = doc.owners;
  if (!task.box.isConnected) return; // the ring is no longer about this key
  Object.assign(ringView, {needle: doc.position, owners: doc.owners.map(m => m.name)});
  showRing();
  fact(list, 'Owner', owner ? member(owner.name, owner.http_addr) : 'none');
  fact(list, 'Next owners', ...(next.length ? next.slice(0, 2).map(m => member(m.name)) : ['none: there is no other member']));
  fact(list, 'Cached on', ...(doc.held.length ? doc.held.map(h => member(h.member, h.absent ? 'cached as not found' :
    `${heldText[h.from] || plain(h.from)}, ${bytes(h.bytes)}, ${lifeLeft(h.ttl_seconds)}`)) : [doc.silent ? 'unknown: some members did not respond, or cannot serve the key yet' : 'no member: the next Get is a miss']));
  const withheld = doc.withheld || [], silent = (doc.silent || []).filter(name => !withheld.includes(name));
  if (withheld.length) fact(list, 'Unavailable on', ...withheld.map(name => member(name, 'may have missed writes, or has not restored its snapshot yet')));
  if (silent.length) fact(list, 'No response', ...silent.map(name => member(name)));
  task.show(list);
}

// lookUpKey looks up one of the hot keys. The box cannot hold all characters, so it gets the bytes
// of a key with unusual ones.
function lookUpKey(k) {
  const unusual = k.key_base64 || plain(k.key) !== k.key;
  const bytes = k.key_base64 ? [...atob(k.key_base64)].map(c => c.charCodeAt(0)) : [...new TextEncoder().encode(k.key)];
  clearLookup();
  $('encoded').checked = Boolean(unusual);
  $('group').value = k.group;
  $('key').value = unusual ? bytes.map(inPath).join('') : k.key;
  $('form').scrollIntoView({block: 'center'});
  act(lookUp);
}

const originText = {
  local: "this member's store", hot: "this member's near cache", stale: 'an expired entry, served stale',
  peer: "the key's owner", origin: 'the origin, loaded by this member',
};

// beginningOf returns at least the bytes for the preview, and the length of the whole value. It
// leaves the rest unread, because an object may be larger than the browser's memory.
async function beginningOf(reply) {
  const length = reply.headers.get('Content-Length');
  if (!(Number(length) > preview)) {
    const data = new Uint8Array(await reply.arrayBuffer());
    return {data, length: data.length};
  }
  const reader = reply.body.getReader(), parts = [];
  for (let read = 0; read < preview;) {
    const {value} = await reader.read();
    if (!value) break;
    parts.push(value);
    read += value.length;
  }
  await reader.cancel();
  return {data: new Uint8Array(await new Blob(parts).arrayBuffer()), length: Number(length)};
}

async function getValue(task) {
  const path = valuePath(task);
  if (!path) { task.show(say('bad', 'A browser cannot request this key. Use: p2pcache get')); return; }
  const began = performance.now(), reply = await fetch(path, {cache: 'no-store', redirect: 'error'});
  if (!reply.ok) { task.show(await sayError(reply)); return; }
  const {data, length} = await beginningOf(reply), took = performance.now() - began;
  const list = make('dl'), from = /;\s*detail="?([a-z]+)/.exec(reply.headers.get('Cache-Status') || '');
  // The reply for an object tells neither its source nor its life.
  if (from) fact(list, 'Source', originText[from[1]] || from[1], make('span', 'muted', ` in ${seconds(took / 1e3)}, measured in the browser`));
  fact(list, 'Value', bytes(length));
  if (from) fact(list, 'TTL', lifeLeft(Number(reply.headers.get('Gocache-Ttl') || 0) / 1e3));
  const shown = make('pre'), {text, used} = asText(data.slice(0, preview), length > preview) || asDump(data.slice(0, dumped));
  const omitted = length - used;
  shown.textContent = text + (omitted ? `\n… ${omitted.toLocaleString('en')} more ${omitted === 1 ? 'byte' : 'bytes'}` : '');
  shown.tabIndex = 0;
  task.show(list, shown);
}

// asText returns bytes as text, and how many of them it has used; or null if they are not text.
// If they are cut off, their last character may be incomplete.
function asText(data, isCut) {
  let text;
  try {
    text = new TextDecoder('utf-8', {fatal: true, ignoreBOM: true}).decode(data, {stream: isCut});
  } catch {
    return null;
  }
  if (/[\u0000-\u0008\u000e-\u001f]/.test(text)) return null;
  return {text: text.replace(/[^\n\t]+/g, plain), used: new TextEncoder().encode(text).length};
}

function asDump(data) {
  const lines = [];
  for (let i = 0; i < data.length; i += 16) {
    const row = [...data.slice(i, i + 16)];
    lines.push(i.toString(16).padStart(4, '0') + '  ' + row.map(hex).join(' ').padEnd(48) + ' ' + row.map(b => b > 31 && b < 127 ? String.fromCharCode(b) : '·').join(''));
  }
  return {text: lines.join('\n'), used: data.length};
}

// askRemove asks with a button of its own, which neither a double click nor a held key can reach.
function askRemove(task) {
  // The empty key is valid, but an empty field is far more often a mistake.
  if (!task.key) { task.show(say('bad', `Enter the key to remove. For the empty key itself, use: p2pcache rm GROUP ""`)); return; }
  if (!valuePath(task)) { task.show(say('bad', 'A browser cannot request this key. Use: p2pcache rm')); return; }
  const confirm = make('button', 'danger sure', 'Confirm remove'), cancel = make('button', '', 'Cancel');
  const answer = action => () => { $('remove').focus(); action(); };
  confirm.id = 'confirm';
  cancel.id = 'cancel';
  confirm.addEventListener('click', answer(() => removeKey(task)));
  cancel.addEventListener('click', answer(clearLookup));
  task.show(say('', 'Remove this key from all members?'), make('div', 'buttons', null, confirm, cancel));
}

async function removeKey(task) {
  task.show(make('p', 'muted', 'Removing…'));
  try {
    const reply = await fetch(valuePath(task), {method: 'DELETE', redirect: 'error'});
    task.show(reply.ok ? say('good', 'Removed from all members.') : await sayError(reply, 'Failed to remove the key. '));
  } catch {
    task.show(say('bad', 'This member is not responding. The key may not have been removed.'));
  }
  // Unlike the result of a read, this one matters even if the user has moved on.
  if (!task.box.isConnected) $('found').append(task.box);
}

// newTask binds an action to the group and the key that the form has now. All that the action shows
// goes into a box that names them, so a late reply cannot appear under another key.
function newTask() {
  const key = $('key').value, body = make('div', 'result');
  const named = key ? ['Key ', make('b', '', key), $('encoded').checked ? ' (percent-encoded)' : ''] : ['The empty key'];
  const subject = make('p', 'subject', null, ...named, ' in group ', make('b', '', $('group').value));
  return {group: typedGroup(), key: typedKey(), box: make('div', '', null, subject, body), show: (...children) => body.replaceChildren(...children)};
}

// act runs what a button asks for, and tells of a node that does not answer.
async function act(what) {
  if (!$('group').value) { $('found').replaceChildren(say('bad', 'This member has no groups yet.')); return; }
  const task = newTask();
  $('found').replaceChildren(task.box);
  task.show(make('p', 'muted', 'Waiting for the reply…'));
  try { await what(task); } catch { task.show(say('bad', 'This member is not responding.')); }
}

// clearLookup withdraws the confirmation or the result, and the key's mark on the ring.
function clearLookup() {
  $('found').replaceChildren();
  Object.assign(ringView, {needle: null, owners: []});
  showRing();
}

$('form').addEventListener('submit', e => { e.preventDefault(); act(lookUp); });
$('form').addEventListener('input', clearLookup);
$('get').addEventListener('click', () => act(getValue));
$('remove').addEventListener('click', () => act(askRemove));
