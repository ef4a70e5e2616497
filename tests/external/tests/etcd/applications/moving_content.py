"""Reads everything that a move between etcd and kvd must keep."""

import hashlib
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from etcd_members import ALL_KEYS, Gateway, Members, RefusedError
from kube_api import PATIENCE, Json
from systems import Command

ROOT, APP = "root:first", "admin:second"
ETCD = ["etcd", "--bcrypt-cost=4"]
SNAPSHOT_TOOL = shutil.which("etcdutl") or "etcdctl"


@contextmanager
def refused(text: str) -> Iterator[None]:
    try:
        yield
    except RefusedError as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"a request succeeded that should fail with {text}")


def enable_logins(client: Gateway) -> None:
    """The second user has the name of kvd's usual administrator, and must not become one."""
    for login, role in ((ROOT, "root"), (APP, "app")):
        name, password = login.split(":")
        client.call("auth/role/add", name=role)
        client.call("auth/user/add", name=name, password=password)
        client.call("auth/user/grant", user=name, role=role)
    client.call("auth/role/grant", name="app", perm={"permType": "READWRITE", "key": "a", "range_end": "g"})
    client.call("auth/enable")


def events(client: Gateway, after: int, last: int) -> list[Json]:
    found: list[Json] = []
    responses = client.stream("watch", create_request={"start_revision": after + 1, "prev_kv": True, **ALL_KEYS})
    while not found or int(found[-1]["kv"]["mod_revision"]) < last:
        found += next(responses)["result"].get("events", [])
    return found


def content(port: int, mark: int) -> Json:
    """Also checks the logins and the compaction mark."""
    client = Gateway(port, ROOT)
    with refused("user name is empty"):
        Gateway(port).call("kv/range", key="a")
    with refused("authentication failed"):
        Gateway(port, f"{APP}x")
    with refused("permission denied"):
        Gateway(port, APP).call("kv/range", key="z")
    with refused("compacted"):
        client.call("kv/range", key="a", revision=mark - 1)
    present = client.call("kv/range", **ALL_KEYS)
    revision = int(present["header"]["revision"])
    leases = [client.call("lease/timetolive", keys=True, **lease) for lease in client.call("lease/leases")["leases"]]
    users, roles = client.call("auth/user/list")["users"], client.call("auth/role/list")["roles"]
    return {
        "revision": [revision],
        "keys": present["kvs"],
        "oldest keys": client.call("kv/range", revision=mark, **ALL_KEYS).get("kvs", []),
        "events": events(client, mark, revision),
        "leases": sorted((lease["ID"], lease["grantedTTL"], sorted(lease.get("keys", []))) for lease in leases),
        "users": [(name, client.call("auth/user/get", name=name).get("roles")) for name in users],
        "roles": [(role, client.call("auth/role/get", role=role).get("perm")) for role in roles if role != "root"],
    }


def check_content(members: Members, mark: int, expected: Json) -> None:
    for port in members.ports():
        for part, items in content(port, mark).items():
            for found, wanted in zip([*items, "the end"], [*expected[part], "the end"], strict=True):
                assert found == wanted, f"{members.name}, {part}: {str(found)[:900]} instead of {str(wanted)[:900]}"


def etcd_files(members: Members) -> dict[Path, bytes]:
    paths = [path for folder in ("snap", "wal") for path in members.directory.glob(f"*/member/{folder}/*")]
    return {path: hashlib.sha1(path.read_bytes()).digest() for path in paths if path.suffix != ".tmp"}


def bring_back(members: Members) -> None:
    """Also checks that neither etcd nor a copy of its database gets the old data before."""
    for port in members.ports():
        copy: Command = ["cp", members.data_dir(port) / "member/snap/db", members.directory]
        for command in (members.command(ETCD, port), copy):
            done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
            assert done.returncode > 0 and "member/snap/db" in done.stderr, done
        subprocess.run([members.kvd[0], "back-to-etcd", members.data_dir(port)], check=True)


def save(members: Members, name: str) -> Path:
    members.etcdctl(f"--user={ROOT}", "--dial-timeout=1m", "snapshot", "save", members.directory / name)
    return members.directory / name


def restore_by_etcd(snapshot: Path, members: Members) -> None:
    """`status` checks the structure of the whole file."""
    subprocess.run([SNAPSHOT_TOOL, "snapshot", "status", snapshot], check=True)
    for port in members.ports():
        subprocess.run([SNAPSHOT_TOOL, "snapshot", "restore", snapshot, *members.identity(port)], check=True)
