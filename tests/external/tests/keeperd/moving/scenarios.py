"""Usage: scenarios.py SCENARIO KEEPERD CLASS_PATH DIRECTORY PORT..."""

import logging
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from lab import SUPER, Lab, Server, connect, wait_until
from workload import Load, assert_tree, populate, tree_of


def start(servers, how):
    for server in servers:
        how(server)
    wait_until("all serve", lambda: all(server.serves() for server in servers))


def fill(servers):
    """Puts every kind of znode into a fuzzy snapshot, and into the log after it. The load continues."""
    holder = connect(servers)
    populate(holder, servers, "/early")
    load = Load(servers)
    load.wait_for(500)
    populate(holder, servers, "/late")
    return holder, load


def check_takeover(servers, expected, holder, session):
    for server in servers:
        assert_tree(server, expected)
    wait_until("the holder has reconnected", lambda: holder.connected)
    assert holder.client_id == session
    newest = max(max(stat.mzxid, stat.pzxid) for _, stat, _ in expected.values())
    for root in ("/early", "/late"):
        assert holder.exists(f"{root}/held").ephemeralOwner == session[0]
        path, stat = holder.create(f"{root}/queue/", sequence=True, include_data=True)
        assert path == f"{root}/queue/0000000001" and stat.czxid > newest, (path, stat)
        for path in (f"{root}/container", f"{root}/ttl"):
            holder.delete(f"{path}/guard")
            wait_until(f"{path} is reaped", lambda path=path: not holder.exists(path))
    holder.stop()
    other = connect(servers)
    wait_until("the ephemeral znode ends with its session", lambda: not other.exists("/early/held"))
    other.stop()


def stopped(lab):
    servers = lab.ensemble(3, observers=1, is_dynamic=True)
    start(servers[1:], Server.start_zookeeper)
    holder, load = fill(servers[1:])
    load.stop()
    session, expected = holder.client_id, tree_of(servers[1])
    for server in servers:
        server.stop()
    before = [server.files() for server in servers]
    start(servers, Server.start_keeper)
    check_takeover(servers, expected, holder, session)
    assert [server.files() for server in servers] == before


def killed(lab):
    servers = lab.ensemble(3)
    stale, *current = servers
    start(current, Server.start_zookeeper)
    start([stale], Server.start_zookeeper)
    stale_client = connect([stale])
    stale_client.create("/everywhere")
    stale_client.stop()
    for server in servers:
        server.stop(signal.SIGKILL)
    # The stale server misses a whole epoch.
    start(current, Server.start_zookeeper)
    holder, load = fill(current)
    session = holder.client_id
    for server in current:
        server.stop(signal.SIGKILL)
    load.stop()

    # Nobody knows which of the last writes count, so ZooKeeper decides that on a copy.
    copies = lab.ensemble(3)[1:]
    for server, copy in zip(current, copies, strict=True):
        for folder in server.home.glob("*/version-2"):
            shutil.copytree(folder, copy.home / folder.relative_to(server.home))
    start(copies, Server.start_zookeeper)
    expected = tree_of(copies[0])
    assert expected.keys() >= set(load.acknowledged)

    for server in servers[:2]:
        server.start_keeper()
        server.wait_for_line("waiting for")
    assert not stale.serves()
    start(servers[2:], Server.start_keeper)
    wait_until("all serve", lambda: all(server.serves() for server in servers))
    check_takeover(servers, expected, holder, session)


def standalone(lab):
    (server,) = servers = lab.ensemble(1)
    start(servers, Server.start_zookeeper)
    holder, load = fill(servers)
    load.stop()
    session, expected = holder.client_id, tree_of(server)
    assert "ZooKeeper is still running" in server.refusal()
    server.stop(signal.SIGKILL)
    server.start_keeper()
    server.wait_for_line("match ZooKeeper's digest")
    server.stop(signal.SIGKILL)
    start(servers, Server.start_keeper)
    check_takeover(servers, expected, holder, session)

    changed = tree_of(server)
    server.stop()
    start(servers, Server.start_zookeeper)
    assert_tree(server, expected)
    server.stop()
    assert "ZooKeeper has run since" in server.refusal()
    for folder in list(server.home.glob("*/version-2")):
        shutil.rmtree(folder)
    start(servers, Server.start_keeper)
    assert_tree(server, changed)


def restored(lab):
    servers = lab.ensemble(3)
    start(servers, Server.start_keeper)
    holder = connect(servers)
    populate(holder, servers, "/early")
    session, expected = holder.client_id, tree_of(servers[0])
    load = Load(servers)
    load.wait_for(50)
    acknowledged = set(load.acknowledged)
    backup, digest = lab.directory / "backup", lab.directory / "digest"
    digest.write_text(":".join(SUPER))
    follower = next(server for server in servers if server.mode() == "follower")
    addresses = f"127.0.0.1:{next(lab.ports)},{follower.address}"
    subprocess.run([lab.keeperd, "backup", "--server", addresses, "--digest-file", digest, backup], check=True)
    load.stop()
    _, lost = holder.create("/lost", include_data=True)
    for server in servers:
        server.stop(signal.SIGKILL)
        shutil.rmtree(server.data)
        server.data.mkdir()
        (server.data / "myid").write_text(f"{server.number}\n")

    subprocess.run([lab.keeperd, "restore", "--data-dir", servers[2].data, backup], check=True)
    start(servers, Server.start_keeper)
    tree = tree_of(servers[0])
    assert tree.keys() >= acknowledged and "/lost" not in tree
    assert tree["/load"][1].version == tree["/load"][1].numChildren
    assert all(tree[path] == znode for path, znode in expected.items() if path != "/")
    wait_until("the holder has a new session", lambda: holder.client_id not in (None, session))
    assert holder.create("/new", include_data=True)[1].czxid > lost.czxid
    holder.stop()


def main():
    logging.disable(logging.WARNING)
    name, keeperd, class_path, directory, *ports = sys.argv[1:]
    lab = Lab(keeperd, class_path, Path(directory), map(int, ports))
    try:
        {scenario.__name__: scenario for scenario in (stopped, killed, standalone, restored)}[name](lab)
    except BaseException:
        for server in lab.servers:
            print(f"--- {server.address}\n{server.output.read_text()[-3000:]}")
        raise
    finally:
        lab.close()
    print("all passed")


main()
