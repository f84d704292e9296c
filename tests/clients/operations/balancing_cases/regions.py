"""The balancer and a sharded Redis table, which redis-py uses."""

import itertools
import re
import urllib.request

from redis import RedisCluster
from redis.crc import key_slot
from support.measuring import MIB
from transfers.link_cases.sites import TIMEOUT, eventually, same

from .sites import BalancedSite
from .traffic import repeating

VALUE = bytes(4096)
SMALL_BROKER = 1
SMALL_MEMORY_BYTES = 16 * MIB


def table_memory(broker: int) -> int:
    return SMALL_MEMORY_BYTES * (1 if broker == SMALL_BROKER else 16)


def memory_percent(site: BalancedSite) -> float:
    """Returns the small broker's use of the three quarters of its memory in which tables may grow."""
    with urllib.request.urlopen(f"{site.registries[SMALL_BROKER - 1]}/metrics", timeout=TIMEOUT) as response:
        used = re.findall(r"^raftline_tables_memory_used_bytes\S* (\S+)", response.read().decode(), re.MULTILINE)
    return float(used[0]) * 100 / (SMALL_MEMORY_BYTES * 3 / 4)


def create_table(site: BalancedSite, region_count: int) -> RedisCluster:
    site.ok(f"table create redis --sharded --regions {region_count}")
    site.wait_until_healthy()
    return RedisCluster("127.0.0.1", site.redis[0])


def memory_relief() -> None:
    with BalancedSite(3).with_flags({"table-memory": table_memory}) as site, create_table(site, 8) as client:
        keys = []
        while memory_percent(site) < 88:
            keys.append(f"key-{len(keys)}")
            client.set(keys[-1], VALUE * 16)

        site.shorten_periods()
        eventually(lambda: f"The table memory of broker {SMALL_BROKER} is above the balancer's limit" in site.health())

        site.join()
        eventually(lambda: memory_percent(site) < 80)
        assert site.moves("memory"), site.moves()
        eventually(lambda: "balancer's limit" not in site.health())
        same({client.get(key) for key in keys}, {VALUE * 16})


def split_at_median() -> None:
    # The busy keys are in the lowest eighth of the slots, far from the middle of the range.
    keys = [f"key-{number}".encode() for number in range(400)]
    busy_keys = [key for key in keys if key_slot(key) < 2048]
    schedule = enumerate(itertools.cycle(busy_keys))
    expected = dict.fromkeys(keys, b"idle")

    with BalancedSite(3) as site, create_table(site, 1) as client:

        def overwrite() -> None:
            number, key = next(schedule)
            same(client.get(key), expected[key])
            expected[key] = str(number).encode() + VALUE
            client.set(key, expected[key])

        for key in keys:
            client.set(key, expected[key])

        # Those writes count as traffic too, so the busy keys must outweigh them before the balancer acts.
        for _ in keys:
            overwrite()

        with repeating(overwrite, 40):
            site.shorten_periods()
            eventually(lambda: len({found["leader"] for found in site.partitions("redis")} - {None}) > 1)
            site.wait_until_settled()

        slot = site.audited("split-region")[0]["details"]["slot"]
        lower_share = sum(key_slot(key) < slot for key in busy_keys) / len(busy_keys)
        assert 0.35 <= lower_share <= 0.65, f"slot {slot} leaves {lower_share:.0%} of the traffic below it"
        assert 2 <= len(site.partitions("redis")) <= 2 * site.size, site.placement()
        same({key: client.get(key) for key in keys}, expected)


def hot_slot() -> None:
    with BalancedSite(3) as site, create_table(site, 1) as client:
        client.set("celebrity", VALUE)
        site.shorten_periods()

        with repeating(lambda: client.get("celebrity"), 40):
            eventually(lambda: site.json("explain unhealthy")["cause"], "hot-slot")
            assert f"Hash slot {key_slot(b'celebrity')} " in site.json("explain partition redis/0")["sentence"]
            site.wait_until_settled(3)

        same(len(site.partitions("redis")), 1)
        same(site.moves(), [])
