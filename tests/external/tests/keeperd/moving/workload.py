"""Writes every kind of znode and transaction, and reads whole trees."""

import itertools
import struct
import threading
from concurrent.futures import ThreadPoolExecutor

from kazoo.exceptions import ConnectionLoss, SessionExpiredError
from kazoo.protocol.serialization import Create2
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl
from lab import PATIENCE, connect, wait_until


class CreateContainer(Create2):
    type = 19


class CreateTtl(Create2):
    type = 21

    def serialize(self):
        return super().serialize() + struct.pack(">q", 3000)


def create_guarded(client, root):
    """A container and a TTL znode, for which kazoo has no calls. Each stays as long as its child does."""
    for kind, name, flags in ((CreateContainer, "container", 4), (CreateTtl, "ttl", 5)):
        result = client.handler.async_result()
        client._call(kind(f"{root}/{name}", b"", OPEN_ACL_UNSAFE, flags), result)
        client.create(f"{root}/{name}/guard")
        result.get()


def populate(client, servers, root):
    client.create(root, None)
    client.create(f"/zookeeper/quota{root}/zookeeper_limits", b"count=99,bytes=-1", makepath=True)
    client.create(f"/zookeeper/quota{root}/zookeeper_stats", b"count=0,bytes=0")
    client.create(f"{root}/grün 木", bytes(range(256)) * 1200, include_data=True)
    client.create(f"{root}/private", b"secret", [make_digest_acl("ann", root, all=True)])
    client.set_acls(root, [*OPEN_ACL_UNSAFE, make_acl("ip", "10.0.0.0/8", read=True)])
    client.create(f"{root}/held", ephemeral=True)
    client.delete(client.create(f"{root}/queue/", sequence=True, makepath=True))
    client.set("/", root.encode())
    create_guarded(client, root)
    failing = client.transaction()
    failing.create(f"{root}/never")
    failing.check(root, 99)
    assert all(isinstance(result, Exception) for result in failing.commit())
    other = connect(servers)
    other.create(f"{root}/gone", ephemeral=True)
    other.stop()


class Load:
    """Clients that write until they are stopped or lose their server. /load's version counts its children."""

    def __init__(self, servers):
        self.acknowledged = []
        self.stopping = threading.Event()
        self.clients = [connect(servers) for _ in range(4)]
        for path in ("/load", "/churn"):
            self.clients[0].ensure_path(path)
        pool = ThreadPoolExecutor(len(self.clients))
        self.writers = [pool.submit(self.write, client) for client in self.clients]

    def write(self, client):
        churn = f"/churn/{client.client_id[0]}"
        try:
            for turn in itertools.takewhile(lambda _: not self.stopping.is_set(), itertools.count()):
                multi = client.transaction()
                multi.create("/load/n", sequence=True)
                multi.set_data("/load", b"%d" % turn)
                self.acknowledged.append(multi.commit_async().get(timeout=PATIENCE)[0])
                client.create_async(churn).get(timeout=PATIENCE)
                client.set_async(churn, b"x").get(timeout=PATIENCE)
                client.delete_async(churn).get(timeout=PATIENCE)
        except (ConnectionLoss, SessionExpiredError):
            pass

    def wait_for(self, turns):
        """Each turn has four transactions."""
        wait_until(f"{turns} turns are acknowledged", lambda: len(self.acknowledged) >= turns)

    def stop(self):
        self.stopping.set()
        for client in self.clients:
            client.stop()
        for writer in self.writers:
            writer.result()


def tree_of(server):
    """The data, stat and ACL of each znode, except the list of servers."""
    client, tree, level = connect([server]), {}, ["/"]
    client.sync("/")
    while level:
        asked = [(it, client.get_async(it), client.get_acls_async(it), client.get_children_async(it)) for it in level]
        level = []
        for path, data, acl, children in asked:
            tree[path] = (*data.get(), acl.get()[0])
            level += [f"{path.rstrip('/')}/{name}" for name in children.get()]
    client.stop()
    del tree["/zookeeper/config"]
    return tree


def assert_tree(server, expected):
    found = tree_of(server)
    for path in sorted(found.keys() | expected.keys()):
        assert found.get(path) == expected.get(path), (server.address, path, found.get(path), expected.get(path))
