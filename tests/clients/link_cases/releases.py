"""Links and the last release without them, which `just long cluster_links` builds."""

from harness import TARGET

from .schemas import register
from .sites import BROKER, Link, Site, eventually, same


class MixedSite(Site):
    """A cluster whose brokers run the old release until they are upgraded."""

    old_cli = TARGET / "releases/35f1a8a0/debug/raftline"

    def __init__(self, size: int = 1) -> None:
        super().__init__(size)
        self.binary = "broker"

    def launcher(self) -> list[object]:
        return [] if self.binary == BROKER else [self.old_cli]

    def upgrade(self, broker: int) -> None:
        self.stop(broker)
        self.binary = BROKER
        self.start(broker)
        self.wait_until_healthy()


def old_target() -> None:
    with Site() as east, MixedSite(3) as west:
        east.ok("topic create orders")
        east.produce("orders", "a")
        creation = f"link create dr --source {east.bootstrap}"
        west.refuses(creation, "upgrade")

        for broker in (1, 2, 3):
            west.upgrade(broker)
            west.refuses(creation, "upgrade")

        west.ok("cluster upgrade finalize")
        Link(east, west).wait_for_copy("orders")


def old_source() -> None:
    with MixedSite() as east, Site() as west:
        east.ok("topic create orders")
        east.produce("orders", "a", "b")
        east.commit("billing", "orders", 1)
        register(east, "price")

        link = Link(east, west, f"--registry {east.registries[0]}")
        eventually(lambda: west.offsets("billing"), ["orders,0,1"])
        east.restart_all()
        east.produce("orders", "c")
        west.ok("link promote dr")
        link.verify(3)
        same(west.registry("/subjects"), ["price"])
        west.refuses(f"link reverse dr --to {east.address}", "upgrade")
