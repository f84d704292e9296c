"""What a running link copies, and what it refuses."""

import time

from .sites import FOUND_ERROR, Link, Site, codes, eventually, same


def topics_and_configs() -> None:
    with Site() as east, Site() as west:
        east.ok("topic create orders audit taken skipped _confluent-metrics -c retention.ms=111111111")
        west.ok("topic create taken")
        east.ok("produce orders -K : -H via=web -z zstd --timestamp '3 hours ago'", "ann:tea\nbob:milk\n")
        same(codes(west.json(f"link check --source {east.bootstrap}", FOUND_ERROR)["problems"]), {("topic_exists", "taken")})

        link = Link(east, west, "--exclude-topics skipped")
        link.wait_for_copy("orders")
        link.wait_for_copy("audit")
        line = r"consume orders --until-end -f '%o %k %s %h %T\n'"
        same(west.ok(line), east.ok(line))
        assert "111111111" in west.ok("topic describe orders")

        west.ok("topic alter audit -c raftline.link.overrides=retention.ms -c retention.ms=333333333")
        east.ok("topic alter audit -c retention.ms=222222222 -c retention.bytes=444444444")
        east.ok("topic alter orders -p 3 -c retention.ms=222222222")
        east.ok("topic create later")
        east.produce("orders", "c", partition=2)
        east.produce("later", "d")
        link.wait_for_copy("orders", 2)
        link.wait_for_copy("later")
        eventually(lambda: "222222222" in west.ok("topic describe orders"))
        eventually(lambda: "444444444" in west.ok("topic describe audit"))
        assert "333333333" in west.ok("topic describe audit")

        west.ok("topic alter audit --reset raftline.link.overrides")
        eventually(lambda: "222222222" in west.ok("topic describe audit"))
        same([topic["topic"] for topic in link.describe()["topics"]], ["audit", "later", "orders"])
        same(link.errors(), {("topic_exists", "taken")})
        link.verify(4)


def refusals() -> None:
    with Site() as east, Site() as west:
        east.ok("topic create orders")
        east.produce("orders", "a", "b")
        Link(east, west).wait_for_copy("orders")

        changes = ["produce orders -p 0", "topic delete-records orders --before 1 --yes", "topic alter orders -p 2", "topic alter orders -c retention.ms=1d"]
        for line in changes:
            west.refuses(line, "link dr", "local")
        west.refuses("link delete dr", "promote")
        west.refuses(f"link reverse dr --to {east.address}", "promote")
        west.refuses(f"link create loop --source {west.bootstrap}", "this cluster itself")
        same(west.records("orders"), ["0:a", "1:b"])

        west.ok("link promote dr")
        west.ok("link delete dr")
        for line in changes:
            west.ok(line, "local")
        same(west.records("orders"), ["1:b", "2:local"])


def pause_and_rate() -> None:
    with Site() as east, Site() as west:
        east.ok("topic create orders")
        link = Link(east, west)
        link.wait_for_copy("orders")

        link.pause()
        for _ in range(8):
            east.produce("orders", "x" * 50_000)
        same(codes(west.json("link promote dr --dry-run", FOUND_ERROR)["blockers"]), {("link_paused", "")})
        same([warning["code"] for warning in west.json("link failover dr --dry-run")["warnings"]], ["link_paused"])
        west.ok("link update dr --rate 100KB")
        same(west.end("orders"), 0)

        # A slow machine cannot break this bound. Only the last batch is not paid for.
        began = time.monotonic()
        west.ok("link resume dr")
        link.wait_for_copy("orders")
        assert time.monotonic() - began >= 7 * 50_000 / 100_000
        link.verify(8)


def deletions_and_gaps() -> None:
    with Site() as east, Site() as west:
        topics = ("orders", "counts-repartition")
        for topic in topics:
            east.ok(f"topic create {topic} -c retention.ms=-1")
            east.produce(topic, "a")
            east.produce(topic, "b")
            east.ok(f"topic delete-records {topic} --before 1 --yes")
        link = Link(east, west)
        for topic in topics:
            link.wait_for_copy(topic)
        same(west.begin("orders"), 1)

        link.pause()
        for topic in topics:
            east.produce(topic, "c", "d")
            east.produce(topic, "e")
            east.ok(f"topic delete-records {topic} --before 4 --yes")
        west.ok("link resume dr")
        link.wait_for_stop("orders", "overtaken", "--accept-gap")
        link.wait_for_copy("counts-repartition")

        same(west.json("link resume dr --accept-gap")["accepted_gaps"], [{"topic": "orders", "partition": 0, "offset": 2}])
        link.wait_for_copy("orders")
        same(west.records("orders"), ["1:b", "4:e"])

        west.ok("link update dr --follow-deletions")
        eventually(lambda: west.begin("orders"), 4)
        east.ok("topic delete-records orders --before 5 --yes")
        eventually(lambda: west.begin("orders"), 5)


def group_offsets() -> None:
    with Site() as east, Site(3) as west:
        east.ok("topic create jobs")
        east.produce("jobs", *"abcdef")
        east.commit("billing", "jobs", 2)
        east.commit("skipped", "jobs", 2)
        east.ok("share reset workers --topic jobs --to-offset 1 --new")
        east.ok("share alter workers -c share.record.lock.duration.ms=23456")

        Link(east, west, "--groups billing --groups workers")
        eventually(lambda: west.offsets("billing"), ["jobs,0,2"])
        eventually(lambda: "23456" in west.ok("share configs workers -o json"))

        east.commit("billing", "jobs", 4)
        east.ok("share reset workers --topic jobs --to-offset 3")
        west.ok("link promote dr")
        same(west.ok("consume jobs --group billing --until-end").split(), ["e", "f"])
        same(west.ok("consume jobs --share workers -n 3").split(), ["d", "e", "f"])
        assert "skipped" not in west.ok("group list")
