// Checks p2pcache with memjs, which speaks binary. Argument: the HOST:PORT of --memcached.
// memjs logs in with MEMCACHE_USERNAME and MEMCACHE_PASSWORD, if they are set.
import assert from "node:assert/strict";
import memjs from "memjs";

const cache = memjs.Client.create(process.argv[2]);
const get = async (key) => (await cache.get(key)).value?.toString();
await cache.flush();

assert.ok(await cache.set("key", "välue", { expires: 60 }));
assert.equal(await get("key"), "välue");
assert.equal(await get("missing"), undefined);
assert.ok(!(await cache.add("key", "x", {})) && (await cache.add("new", "x", {})));
assert.ok((await cache.replace("new", "b", {})) && !(await cache.replace("missing", "b", {})));
assert.ok(await cache.append("new", "c")); // memjs's prepend sends the opcode of append
assert.equal(await get("new"), "bc");
assert.equal((await cache.increment("count", 1, { initial: 5 })).value, 5);
assert.equal((await cache.increment("count", 3, {})).value, 8);
assert.equal((await cache.decrement("count", 9, {})).value, 0);
assert.ok((await cache.touch("key", 100)) && !(await cache.touch("missing", 100)));
assert.ok((await cache.delete("key")) && !(await cache.delete("key")));

// Concurrent calls are a pipeline on one connection.
const keys = Array.from({ length: 20 }, (_, i) => `key${i}`);
await Promise.all(keys.map((key) => cache.set(key, key, {})));
assert.deepEqual(await Promise.all(keys.map(get)), keys);

const stats = await new Promise((resolve, reject) => {
  cache.stats((error, _, values) => (error ? reject(error) : resolve(values)));
});
assert.ok(Number(stats.cmd_get) > 0);
cache.close();
