"""Retention frees disk space in time, and deletes nothing early."""

from transfers.link_cases.sites import eventually, same

from .sites import (
    COUNT,
    LOCAL_BYTES,
    LOCAL_COUNT_MAX,
    TOPIC,
    now_ms,
    proxied_site,
    record_objects,
)
from .wire import list_offset


def failed_uploads() -> None:
    with proxied_site(3) as (site, proxy):
        # The limit would be exceeded if failed uploads counted, or if a record counted in both tiers.
        site.fill(retention_bytes=21 * LOCAL_BYTES)

        with proxy.faulty("lose"):
            site.write(range(COUNT, 2 * COUNT))
            site.wait_for_error("503")
            site.start(site.kill_leader())
            site.wait_for_error("503")

            same((site.begin(TOPIC), site.uploads()["next_upload_offset"]), (0, COUNT))
            same(site.holders(COUNT), {1, 2, 3})

        site.wait_for_trim()
        assert site.json("bucket clean")["deleted_bytes"] > 0
        same(len(record_objects(proxy.store)), site.json(f"bucket verify --topic {TOPIC}")["objects"])
        site.check(range(2 * COUNT))


def emptied_manifest() -> None:
    with proxied_site() as (site, proxy):
        site.fill()
        site.alter(retention_ms=1000)
        eventually(lambda: site.begin(TOPIC), COUNT)
        eventually(lambda: site.ok("bucket clean") and record_objects(proxy.store), [])

        site.alter(retention_ms=-1)
        site.restart_all()
        site.write(range(COUNT, 2 * COUNT))
        site.wait_for_trim()
        same(site.begin(TOPIC), COUNT)
        site.check(range(COUNT, 2 * COUNT), COUNT)


def future_timestamps() -> None:
    with proxied_site(3) as (site, _):
        site.create_tiered(local_retention_bytes=-2, local_retention_ms=1000, message_timestamp_after_max_ms=2**63 - 1)
        site.write(range(COUNT), base_time=now_ms() + 365 * 86_400_000)
        site.wait_for_trim(0)
        eventually(lambda: site.holders(COUNT - LOCAL_COUNT_MAX), set())

        site.restart_all()
        site.check(range(COUNT))
        site.write([COUNT])
        site.check(range(COUNT + 1))


def long_outage() -> None:
    with proxied_site() as (site, proxy):
        site.fill(retention_bytes=11 * LOCAL_BYTES)

        with proxy.faulty("fail"):
            site.write(range(COUNT, 3 * COUNT))
            eventually(lambda: site.holders(COUNT * 3 // 2), set())
            assert COUNT < site.begin(TOPIC) <= 2 * COUNT

        site.wait_for_trim()
        site.restart_all()
        site.check(range(2 * COUNT, 3 * COUNT), 2 * COUNT)


def disabled_tiering() -> None:
    with proxied_site() as (site, proxy):
        site.fill()
        site.refuses(f"topic alter {TOPIC} -c remote.storage.enable=false", "remote.log.delete.on.disable")
        site.refuses(f"topic alter {TOPIC} -c cleanup.policy=compact -c local.retention.bytes=-2", "tiered")

        site.alter(remote_log_copy_disable="true", local_retention_bytes=-2)
        site.restart_all()
        site.write(range(COUNT, 2 * COUNT))
        site.check(range(2 * COUNT))
        same(list_offset(site, TOPIC, -5), COUNT - 1)

        start = list_offset(site, TOPIC, -4)
        site.alter(remote_storage_enable="false", remote_log_delete_on_disable="true", raftline_backup="false")
        eventually(lambda: site.ok("bucket clean") and record_objects(proxy.store), [])
        site.restart_all()
        same(site.begin(TOPIC), start)

        site.alter(remote_storage_enable="true", remote_log_copy_disable="false", local_retention_bytes=LOCAL_BYTES)
        site.wait_for_trim()
        site.check(range(start, 2 * COUNT), start)


def paged_manifest() -> None:
    count = 5 * COUNT
    base_time = now_ms()

    with proxied_site() as (site, proxy):
        site.create_tiered(segment_bytes=4096)

        # Each wait has a time limit, which a busy machine would exceed for all these small objects at once.
        for start in range(0, count, COUNT):
            site.write(range(start, start + COUNT), base_time=base_time)
            site.wait_for_trim()
        assert any(key.endswith(".page") for key in proxy.store.objects())

        site.restart_all()
        same(site.json("bucket clean")["deleted_bytes"], 0)
        same(list_offset(site, TOPIC, base_time + 2 * COUNT), 2 * COUNT)

        site.ok(f"topic delete-records {TOPIC} --before {3 * COUNT} --yes")
        objects = len(record_objects(proxy.store))
        eventually(lambda: site.ok("bucket clean") and len(record_objects(proxy.store)) < objects / 2)
        site.check(range(3 * COUNT, count), 3 * COUNT)
