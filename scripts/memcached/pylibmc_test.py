"""Checks p2pcache with pylibmc, which is libmemcached.

Arguments: text or binary, and the HOST:PORT of --memcached.
"""

import sys
import time

import pylibmc

mode, address = sys.argv[1:]
client = pylibmc.Client([address], binary=mode == "binary")
client.flush_all()

assert client.set("key", {"a": [1, 2.5, "ü", None]}) and client.get("key") == {"a": [1, 2.5, "ü", None]}
assert client.get("missing") is None
assert client.set_multi({"a": 1, "b": "2"}) == []
assert client.get_multi(["a", "missing", "b"]) == {"a": 1, "b": "2"}
assert not client.add("key", 1) and client.add("new", b"x") and client.append("new", b"y") and client.get("new") == b"xy"

client.behaviors = {"cas": True}  # pylibmc refuses gets without it
value, cas = client.gets("a")
assert client.cas("a", 2, cas) and not client.cas("a", 3, cas)
assert client.incr("a", 5) == 7 and client.decr("a", 2) == 5
assert client.touch("a", 100) and client.delete("a") and client.get("a") is None

large = bytes(range(256)) * 4000
assert client.set("large", large) and client.get("large") == large
assert client.set("short", "x", time=1)
deadline = time.time() + 10
while client.get("short") is not None:
    assert time.time() < deadline
    time.sleep(0.05)
assert client.get_stats()
