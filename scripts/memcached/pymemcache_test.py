"""Checks p2pcache with pymemcache. Argument: the HOST:PORT of --memcached.

With MEMCACHE_PASSWORD, it logs in.
"""

import os
import sys
import time

from pymemcache.client.base import Client


def connect(**options):
    connected = Client(sys.argv[1], default_noreply=False, **options)
    if password := os.environ.get("MEMCACHE_PASSWORD"):
        assert connected.set("login", "anybody " + password) and connected.get("login") is None
    return connected


client = connect()
client.flush_all()

assert client.set("key", b"value") and client.get("key") == b"value"
assert client.get("missing") is None
assert client.set_many({"a": b"1", "b": b"2"}) == []
assert client.get_many(["a", "missing", "b"]) == {"a": b"1", "b": b"2"}
assert not client.add("key", b"other") and client.add("new", b"other")
assert client.append("new", b"!") and client.prepend("new", b"<") and client.get("new") == b"<other!"
assert client.replace("new", b"x") and not client.replace("missing", b"x")

value, cas = client.gets("key")
assert client.cas("key", b"changed", cas) is True
assert client.cas("key", b"too late", cas) is False
assert client.cas("missing", b"", cas) is None

assert client.set("count", b"9") and client.incr("count", 3) == 12 and client.decr("count", 20) == 0
assert client.incr("missing", 1) is None

assert client.set("short", b"x", expire=1) and client.set("touched", b"x", expire=1)
assert client.touch("touched", 100) and not client.touch("missing", 100)
assert client.set("gone", b"x", expire=-1) and client.get("gone") is None
assert client.set("dated", b"x", expire=int(time.time()) + 100) and client.get("dated") == b"x"
deadline = time.time() + 10
while client.get("short") is not None:
    assert time.time() < deadline
    time.sleep(0.05)
assert client.get("touched") == b"x"

large = bytes(range(256)) * 4096
assert client.set("large", large) and client.get("large") == large
unicode = connect(allow_unicode_keys=True)
assert unicode.set("Schlüssel", b"\0\r\nEND\r\n") and unicode.get("Schlüssel") == b"\0\r\nEND\r\n"

assert client.delete("a") and not client.delete("a")
assert client.stats()[b"cmd_get"] > 0 and client.version()
for number in range(10_000):
    client.set(f"key{number}", b"%d" % number, noreply=True)
assert client.get("key9999") == b"9999"
assert len(client.get_many([f"key{number}" for number in range(20_000)])) == 10_000
