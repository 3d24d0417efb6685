import java.util.List;
import java.util.Map;
import net.spy.memcached.AddrUtil;
import net.spy.memcached.BinaryConnectionFactory;
import net.spy.memcached.CASResponse;
import net.spy.memcached.CASValue;
import net.spy.memcached.MemcachedClient;

/**
 * Checks p2pcache with spymemcached, which Spring uses. Arguments: text or binary, and the
 * HOST:PORT of --memcached.
 */
class Spymemcached {
    public static void main(String[] args) throws Exception {
        MemcachedClient cache = args[0].equals("binary")
            ? new MemcachedClient(new BinaryConnectionFactory(), AddrUtil.getAddresses(args[1]))
            : new MemcachedClient(AddrUtil.getAddresses(args[1]));
        try {
            run(cache);
        } finally {
            cache.shutdown(); // its thread would keep the process alive
        }
    }

    private static void run(MemcachedClient cache) throws Exception {
        check(cache.flush().get(), "flush");
        check(cache.set("key", 60, "välue").get() && cache.get("key").equals("välue"), "set and get");
        check(cache.get("missing") == null, "a missing key");
        check(!cache.add("key", 60, "x").get() && cache.add("count", 60, "5").get(), "add");
        check(cache.incr("count", 3) == 8 && cache.decr("count", 9) == 0, "incr and decr");
        check(cache.getBulk(List.of("key", "missing")).equals(Map.of("key", "välue")), "many keys");
        CASValue<Object> value = cache.gets("key");
        check(cache.cas("key", value.getCas(), "b") == CASResponse.OK, "cas");
        check(cache.cas("key", value.getCas(), "c") == CASResponse.EXISTS, "a late cas");
        check(cache.touch("key", 100).get() && !cache.touch("missing", 100).get(), "touch");
        check(cache.delete("key").get() && !cache.delete("key").get(), "delete");
        // The binary client merges queued sets into quiet ones.
        for (int i = 0; i < 200; i++) {
            cache.set("key" + i, 60, i);
        }
        check(cache.set("last", 60, 0).get() && cache.get("key199").equals(199), "a pipeline");
        check(cache.getVersions().size() == 1, "version");
        check(cache.getStats().values().iterator().next().containsKey("cmd_get"), "stats");
    }

    private static void check(boolean holds, String what) {
        if (!holds) {
            System.err.println(what);
            System.exit(1);
        }
    }
}
