"""The behaviour that depends on the kind of store."""

from support.object_stores import (
    BUCKET,
    SECRET,
    Azurite,
    MinIO,
    ObjectStore,
    corrupted,
    successful,
)

from transfers.link_cases.sites import eventually, same

from .sites import COUNT, LOCAL_BYTES, TOPIC, TieredSite, record_objects


def mistakes(store: ObjectStore) -> None:
    """Starts with a wrong key and a missing bucket, and corrects both without a restart."""
    store.write_credentials("wrongsecret")

    with store, TieredSite(store.flags() | {"bucket": store.url.replace(BUCKET, "later")}) as site:
        site.create_tiered()
        site.write(range(COUNT))
        site.wait_for_error("credentials")
        eventually(lambda: "credentials" in site.ok("cluster health"))

        store.write_credentials(SECRET)
        site.wait_for_error("does not exist")
        eventually(lambda: "does not exist" in site.run(f"explain partition {TOPIC}/0").stdout)
        same(site.holders(0), {1})

        store.create_bucket("later")
        site.wait_for_trim()
        site.check(range(COUNT))
        assert not any(secret in site.log(1).read_text() for secret in (SECRET, "wrongsecret"))


def repair_and_cleanup(store: ObjectStore) -> None:
    with store, TieredSite(store.flags() | {"backup-retention-ms": "1000"}) as site:
        site.create_tiered(local_retention_bytes=-2)
        site.write(range(COUNT))
        site.wait_for_upload()
        report = site.json("bucket verify")
        assert report["compared_bytes"] == report["bytes"] > 10 * LOCAL_BYTES, report

        missing, corrupt, *_ = record_objects(store)
        foreign = missing.rsplit("/", 1)[0] + "/notes.txt"
        store.put(foreign, b"not written by Raftline")
        store.delete(missing)
        store.put(corrupt, corrupted(store.get(corrupt)))

        before = record_objects(store)
        same(sorted(found["damage"] for found in site.json("bucket verify", status=10)["damaged"]), ["corrupt", "missing"])
        assert "is damaged" in str(site.json("cluster health"))
        same(record_objects(store), before)

        same([found["repaired"] for found in site.json("bucket verify --repair")["damaged"]], [True, True])
        assert "is damaged" not in str(site.json("cluster health"))
        site.ok("bucket clean")
        same(set(before) - set(record_objects(store)), {corrupt})
        site.alter(local_retention_bytes=LOCAL_BYTES)
        site.wait_for_trim()
        site.check(range(COUNT))

        # The deletion takes a backup, which keeps the objects until a later one replaces it.
        before = record_objects(store)
        site.ok(f"topic delete {TOPIC}")
        site.ok("bucket clean")
        same(record_objects(store), before)

        site.ok("backup create")
        eventually(lambda: site.ok("bucket clean") and store.objects(foreign.removesuffix("notes.txt")), [foreign])


def minio_mistakes() -> None:
    mistakes(MinIO())


def azurite_mistakes() -> None:
    mistakes(Azurite())


def minio_repair_and_cleanup() -> None:
    repair_and_cleanup(MinIO())


def azurite_repair_and_cleanup() -> None:
    repair_and_cleanup(Azurite())


def private_ca() -> None:
    with MinIO(tls=True) as store:
        flags = store.flags()
        del flags["bucket-ca"]

        with TieredSite(flags) as site:
            site.create_tiered()
            site.write(range(COUNT))
            site.wait_for_error("--bucket-ca")
            same(store.objects(), [])

            site.flags |= store.flags()
            site.restart_all()
            site.wait_for_trim()
            site.check(range(COUNT))


def object_lock() -> None:
    """With a default retention, the store rejects every upload that has no checksum."""
    rule = (
        b"<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
        b"<Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
    )

    with MinIO() as store:
        successful(store.request("PUT", "locked", extra={"x-amz-bucket-object-lock-enabled": "true"}))
        successful(store.request("PUT", "locked", (("object-lock", ""),), rule))

        with TieredSite(store.flags() | {"bucket": "s3://locked"}) as site:
            site.fill()
            site.ok("backup create")
            site.ok("bucket clean")
            site.check(range(COUNT))
