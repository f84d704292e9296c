"""Linked etcd and Redis tables."""

from support.redis_cluster import Connection, Error

from .sites import FOUND_ERROR, Link, Site, codes, eventually, same


def redis(site: Site, *command: object) -> object:
    with Connection(site.redis[0]) as connection:
        return connection(*command)


def etcd_table() -> None:
    with Site() as east, Site(3) as west:
        east.ok("table create settings")
        for key in ("kept", "deleted"):
            east.ok(f"table put settings {key} east")
        east.ok("table delete settings deleted")
        revision = east.json("table put settings owner east")["revision"]

        Link(east, west).wait_for_copy("settings")
        west.refuses("table get settings kept", "link")
        west.refuses("table put settings kept early", "link")

        for old, new, name in [(east, west, "west"), (west, east, "east")]:
            expected = old.ok("table scan settings")
            old.ok("topic alter settings -c raftline.read.only=true")
            new.ok("link promote dr")
            same(new.ok("table scan settings"), expected)

            earlier = revision
            revision = new.json(f"table put settings owner {name}")["revision"]
            assert revision > earlier
            new.ok(f"link reverse dr --to {old.address}")
            new.ok("link delete dr")


def redis_table() -> None:
    with Site() as east, Site() as west:
        same(redis(east, "SET", "count", 41, "EX", 3600), "OK")
        same(redis(east, "RPUSH", "queue", "a", "b"), 2)
        east.ok("table create wide --redis --sharded --regions 2")
        refusal = {("topic_unsupported", "wide")}
        same(codes(west.json(f"link check --source {east.bootstrap}", FOUND_ERROR)["problems"]), refusal)

        link = Link(east, west)
        link.wait_for_copy("redis")
        eventually(link.errors, refusal)
        assert "sharded" in west.ok("link describe dr")
        assert "wide" not in west.ok("topic list")
        for command in ("GET", "INCR"):
            reply = redis(west, command, "count")
            assert isinstance(reply, Error) and "link" in reply, reply

        east.kill(1)
        west.ok("link failover dr --yes")
        same(redis(west, "INCR", "count"), 42)
        same(redis(west, "LRANGE", "queue", 0, -1), [b"a", b"b"])
        assert 0 < redis(west, "TTL", "count") <= 3600
