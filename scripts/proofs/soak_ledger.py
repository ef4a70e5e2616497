"""The soak's own writes, whose results it remembers, and the checks that none of them is lost."""

import base64
import itertools
import random
import threading
import time
from collections.abc import Sequence

from etcd_members import Gateway
from kube_api import Api, Json, named, until

CORE = "/api/v1/namespaces/default"
PREFIX = "/registry/configmaps/default/"
OBJECTS, BYTES, UPDATES_PER_SECOND = 200, 64 * 1024, 5


class LostError(Exception):
    """The store contradicts what it has acknowledged."""


class Ledger:
    """ConfigMaps with incompressible contents. Half are updated at random, and the others outlive every compaction.

    They are large so that kvd's log and its tolerated garbage fill up during the warm-up.
    """

    def __init__(self, api: Api) -> None:
        self.api = api
        self.latest: dict[str, tuple[int, bytes]] = {}
        self.acknowledged: list[int] = []
        self.watched: list[int] = []
        for number in range(OBJECTS):
            self.founded = self.write(f"ledger-{number}")

    def write(self, name: str) -> int:
        """An update names the version before it, so it fails if that is lost."""
        content = random.randbytes(BYTES)
        body = {**named(name, labels={"ledger": "true"}), "binaryData": {"it": base64.b64encode(content).decode()}}
        if name in self.latest:
            body["metadata"]["resourceVersion"] = str(self.latest[name][0])
            written = self.api.update(f"{CORE}/configmaps/{name}", body)
        else:
            written = self.api.create(f"{CORE}/configmaps", body)
        self.latest[name] = version_of(written), content
        return version_of(written)

    def keep_writing(self, ended: threading.Event) -> None:
        """Also reports an Event each second, which only its lease removes."""
        begun = time.monotonic()
        for number in itertools.count():
            if ended.wait(begun + number / UPDATES_PER_SECOND - time.monotonic()):
                return
            name = f"ledger-{random.randrange(OBJECTS // 2)}"
            self.acknowledged.append(self.write(name))
            if number % UPDATES_PER_SECOND == 0:
                subject = {"kind": "ConfigMap", "namespace": "default", "name": name}
                self.api.create(f"{CORE}/events", {**named(f"update.{number}"), "involvedObject": subject})

    def keep_watching(self) -> None:
        """The API server ends each watch after a while, so this resumes it."""
        while True:
            since = self.watched[-1] if self.watched else self.founded
            for _, changed in self.api.watch(f"{CORE}/configmaps", labelSelector="ledger", resourceVersion=since):
                self.watched.append(version_of(changed))

    def list_on(self, node: Gateway) -> None:
        """Reads the values too, so that the node needs the memory of a large response."""
        listed = node.call("kv/range", key=f"{PREFIX}ledger-", range_end=f"{PREFIX}ledger.").get("kvs", [])
        if len(listed) != OBJECTS:
            raise LostError(f"the node on port {node.port} lists {len(listed)} of {OBJECTS} objects")

    def check_watch(self) -> None:
        until("the watch has the last update", lambda: self.acknowledged[-1] in self.watched)
        for written, seen in itertools.zip_longest(self.acknowledged, self.watched):
            if written != seen:
                raise LostError(f"the watch delivered version {seen} in place of {written}")

    def check_nodes(self, nodes: Sequence[Gateway]) -> None:
        """Each node has the last version of each object in its own state, and all have the same keys."""
        revision = nodes[0].call("kv/range", key=PREFIX)["header"]["revision"]
        for node in nodes:
            # After this linearizable read of a range, the node has applied all writes.
            node.call("kv/range", key=PREFIX, range_end=f"{PREFIX}~", count_only=True)
            for name, (version, content) in self.latest.items():
                found = node.call("kv/range", key=PREFIX + name, serializable=True).get("kvs", [])
                if not any(int(it["mod_revision"]) == version and content in base64.b64decode(it["value"]) for it in found):
                    raise LostError(f"the node on port {node.port} lacks version {version} of {name}")
        if len({node.call("maintenance/hashkv", revision=revision)["hash"] for node in nodes}) != 1:
            raise LostError(f"the nodes differ at revision {revision}")


def version_of(item: Json) -> int:
    return int(item["metadata"]["resourceVersion"])
