// Checks p2pcache with npm's package memcached. Argument: the HOST:PORT of --memcached.
import assert from "node:assert/strict";
import { promisify } from "node:util";
import Memcached from "memcached";

const cache = new Memcached(process.argv[2]);
const call = (method, ...args) => promisify(cache[method]).call(cache, ...args);
await call("flush");

const [version] = await call("version");
assert.match(version.version, /^1\.\d+\.\d+$/);
assert.ok(await call("set", "key", { a: [1, "ü"] }, 60));
assert.deepEqual(await call("get", "key"), { a: [1, "ü"] });
assert.equal(await call("get", "missing"), undefined);
await assert.rejects(call("add", "key", 1, 60), { notStored: true });
assert.ok(await call("add", "count", 5, 60));
assert.equal(await call("incr", "count", 3), 8);
assert.deepEqual(await call("getMulti", ["count", "missing"]), { count: 8 });
const { cas } = await call("gets", "key");
assert.ok((await call("cas", "key", "b", cas, 60)) && !(await call("cas", "key", "c", cas, 60)));
assert.ok((await call("touch", "key", 100)) && !(await call("touch", "missing", 100)));
assert.ok((await call("del", "key")) && !(await call("del", "key")));

assert.ok((await call("stats"))[0].cmd_get > 0);
for (const method of ["settings", "slabs", "items"]) {
  assert.equal((await call(method)).length, 1, method);
}
cache.end();
