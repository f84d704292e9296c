"""Restores of whole clusters."""

import contextlib
import datetime
import json
import secrets
import shutil
import signal
import subprocess

from support.directory_bucket import DirectoryBucket
from support.harness import plain_environment, wait_for
from support.library_cluster import EXAMPLES, Nodes
from support.object_stores import MinIO, Proxy

from transfers.link_cases.sites import (
    FOUND_ERROR,
    TIMEOUT,
    Link,
    Site,
    eventually,
    same,
)

from .sites import (
    BucketSite,
    RestoredSite,
    restore,
    restore_command,
    restore_into,
    selecting,
)

TIERED = "-c remote.storage.enable=true"
EVENTS = [f"{number:01000}" for number in range(4000)]
UNCHANGED = ["acl list", "schema get orders-value", "schema list", "table scan settings", "group export billing", "consume orders --schema --until-end"]


def fencing_token(site: Site) -> int:
    return int(site.ok("lock job --table settings -- printenv LOCK_FENCING_TOKEN"))


def fill(site: BucketSite) -> None:
    site.ok("topic create orders jobs")
    site.ok("schema register orders-value", '"int"')
    site.ok("produce orders --schema orders-value", "1\n2\n3\n")
    site.commit("billing", "orders", 2)
    site.ok("acl create alice read,write topic:orders")
    site.ok("table create settings")
    site.ok("table put settings owner old")

    site.ok("share alter workers -c share.auto.offset.reset=earliest")
    site.produce("jobs", "done")
    same(site.ok("consume jobs --share workers -n 1").split(), ["done"])
    site.produce("jobs", "waiting")

    site.ok("topic create scratch -c raftline.backup=false")
    site.produce("scratch", "a", "b")
    site.ok(f"topic create frozen {TIERED} -c remote.log.copy.disable=true")
    site.produce("frozen", "never uploaded")
    site.ok(f"topic create events {TIERED} -c local.retention.bytes=1MiB -c segment.bytes=1MiB")
    site.produce("events", *EVENTS)


def check_contents(site: RestoredSite) -> None:
    same({broker for partition in site.report["partitions"] for broker in partition["replicas"]}, set(site.processes))
    same({partition["replication"] for partition in site.report["partitions"]}, {min(site.size, 3)})
    same(site.ok("consume jobs --share workers --until-end").split(), ["waiting"])

    same([omission["topic"] for omission in site.report["left_out"]], ["frozen", "scratch"])
    site.produce("scratch", "new")
    same(site.records("scratch"), ["2:new"])

    same(site.report["paused_links"], ["dr"])
    same(site.records("linked"), ["0:early"])
    site.ok("link resume dr")
    eventually(lambda: site.records("linked"), ["0:early", "1:late"])

    assert site.report["needs_bucket"]
    same(site.values("events"), EVENTS)


def other_sizes() -> None:
    with Site() as source:
        source.ok("topic create linked")
        source.produce("linked", "early")

        with BucketSite(3).with_flags({"acls": "log", "audit": "false"}) as old:
            fill(old)
            Link(source, old).wait_for_copy("linked")
            expected = {line: old.ok(line) for line in UNCHANGED}
            backup = old.back_up()

            old.ok("table put settings owner lost")
            lost_token = max(fencing_token(old) for _ in range(3))

        source.produce("linked", "late")
        plan = restore(old.bucket.path, "--nodes 1 --dry-run")
        assert "scratch is EMPTY" in plan and "frozen is EMPTY" in plan, plan

        for size in (5, 1):
            with RestoredSite(old.bucket, selecting(backup), size) as new:
                same({line: new.ok(line) for line in UNCHANGED}, expected)
                assert fencing_token(new) > lost_token
                check_contents(new)

                if size == 1:
                    check_without_old_folder(new)


def check_without_old_folder(site: RestoredSite) -> None:
    eventually(lambda: "still being copied" in site.health(), False)

    # The restart empties the cache.
    site.kill(1)
    shutil.rmtree(site.bucket.path / site.report["backup"]["cluster_id"])
    site.start_all()
    site.produce("events", "new")
    same(site.values("events"), [*EVENTS, "new"])

    backup = site.back_up()
    site.ok("bucket verify")
    third = BucketSite()
    restore_into(third, site.bucket.path, f"{selecting(backup)} --download-all")
    with third:
        same(third.values("events"), [*EVENTS, "new"])


def at(time_ms: int) -> str:
    time = datetime.datetime.fromtimestamp(time_ms // 1000, datetime.UTC)
    return f"--at {time:%Y-%m-%dT%H:%M:%S}.{time_ms % 1000:03}Z"


def chosen_time() -> None:
    with BucketSite() as old:
        old.ok("topic create orders")
        times = []
        for value in "abc":
            old.produce("orders", value)
            times.append(old.back_up()["time_ms"])

        old.refuses(f"topic restore orders --as fork {at(times[0] - 1)}", "no consistent backup")
        old.ok(f"topic restore orders --as fork {at(times[1] - 1)}")
        same(old.values("fork"), ["a"])

    with RestoredSite(old.bucket, at(times[1])) as new:
        same(new.values("orders"), ["a", "b"])


def scheduled_on_minio() -> None:
    schedule = {"backup_interval_ms": 500, "backup_retention_ms": 0, "bucket_cleanup_interval_ms": 700}

    def backed_up_records(site: Site) -> int:
        backup = site.json("backup describe")
        assert backup["consistent"], backup
        return {topic["name"]: topic["offset_count"] for topic in backup["topics"]}["events"]

    with MinIO() as store:
        old = BucketSite(3, **schedule)
        old.flags |= store.flags()
        with old:
            old.ok(f"topic create events {TIERED}")
            old.produce("events", "a")
            eventually(lambda: backed_up_records(old), 1)
            first = old.json("backup list")[-1]

            old.kill(old.controller())
            old.produce("events", "b")
            eventually(lambda: backed_up_records(old), 2)
            eventually(lambda: first in old.json("backup list"), False)

        new = BucketSite()
        new.flags |= store.flags()
        restore_into(new, store.url, " ".join(f"--{name}={value}" for name, value in store.flags().items() if name != "bucket"))
        with new:
            same(new.values("events"), ["a", "b"])


def inconsistent_backup() -> None:
    with BucketSite(3) as old:
        old.ok("topic create single -r 1")
        old.ok("topic create orders")
        for topic in ("single", "orders"):
            old.produce(topic, "a")
        consistent = old.back_up()

        for topic in ("single", "orders"):
            old.produce(topic, "b")
        old.commit("billing", "single", 2)
        old.kill(old.leader("single"))
        backup = old.json("backup create", FOUND_ERROR)
        assert "partition single-0: its leader was unavailable" in backup["inconsistencies"], backup
        assert "single-0" in old.ok("backup list")

    plan = json.loads(restore(old.bucket.path, "--nodes 1 --dry-run -o json"))
    same((plan["backup"]["id"], plan["skipped_backup"]), (consistent["id"], backup["id"]))

    with RestoredSite(old.bucket, "--allow-inconsistent") as new:
        same(new.report["backup"]["inconsistencies"], backup["inconsistencies"])
        same(new.values("orders"), ["a", "b"])
        same(new.values("single"), ["a"])

        # The group was ahead of this partition's cut, and must not skip its new records.
        new.produce("single", "c", "d")
        same(new.ok("consume single --group billing --until-end").split(), ["c", "d"])


def interrupted_download() -> None:
    with MinIO() as store, Proxy(store) as proxy, BucketSite().with_flags(proxy.flags()) as site:
        site.ok("topic create orders")
        site.produce("orders", *(secrets.token_hex(250_000) for _ in range(8)))
        site.back_up()

        # The download needs a minute at this rate.
        proxy.rate = 32 << 10
        target = site.directory / "restored"
        options = " ".join(f"--{name}={value}" for name, value in proxy.flags().items() if name != "bucket")
        command = restore_command(store.url, f"{options} --nodes 1 --to {target}")
        with subprocess.Popen(command, env=plain_environment(), stderr=subprocess.PIPE, text=True) as process:
            wait_for("the download", lambda: any(target.glob("download-*")))
            process.send_signal(signal.SIGINT)
            _, message = process.communicate(timeout=TIMEOUT)

        same(list(target.iterdir()), [])
        assert process.returncode == 1 and "interrupted" in message, message


def start_counters(nodes: Nodes, bucket: DirectoryBucket) -> None:
    nodes.addresses = {node: [*addresses, "--bucket", bucket.path] for node, addresses in nodes.addresses.items()}
    nodes.start_all()
    nodes.call_each(dict.fromkeys(nodes.processes, f"open 1 {64 << 10}"))


def state_machine() -> None:
    bucket = DirectoryBucket()
    with contextlib.closing(Nodes([EXAMPLES / "counter_load"])) as old:
        start_counters(old, bucket)
        old.call(1, "start add 32")
        eventually(lambda: bool(json.loads(old.cli("topic describe counter-0 -o json").stdout)["partitions"][0]["start_offset"]))

        before = old.call(1, "total")
        old.do("backup create")
        after = old.call(1, "stop")["operations"]
        assert "cluster restore" in old.cli("topic restore counter-0 --as fork").stdout

    with contextlib.closing(Nodes([EXAMPLES / "counter_load"], size=2)) as new:
        restore_into(new, bucket.path, "")
        start_counters(new, bucket)
        total = new.call(1, "total")
        assert 0 < before <= total <= after, (before, total, after)

        new.call(1, "start add 32")
        eventually(lambda: new.call(1, "progress") >= 200)
        added = new.call(1, "stop")["operations"]
        same(new.call(2, "total"), total + added)
