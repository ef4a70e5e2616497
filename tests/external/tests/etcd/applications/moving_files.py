"""kvd reads the log, the database and the snapshot of a real etcd, and etcd reads kvd's snapshot."""

import gzip
import json
import random
import shutil
import subprocess
from contextlib import suppress
from http.client import HTTPConnection
from pathlib import Path

from etcd_members import ALL_KEYS, Gateway, Members, RefusedError
from harness import run, say, started
from kube_api import PATIENCE, Json, until
from moving_content import (
    APP,
    ETCD,
    ROOT,
    bring_back,
    check_content,
    content,
    enable_logins,
    etcd_files,
    restore_by_etcd,
    save,
)
from systems import HOST, Command, address

RANDOM = random.Random(1)
MARK = 20
# A sole member need not wait long for its election.
QUICK_ETCD = [*ETCD, "--heartbeat-interval=20", "--election-timeout=200"]


def span() -> Json:
    key = RANDOM.choice("abcdefghij")
    return {"key": key, "range_end": RANDOM.choice(["", "", "", chr(ord(key) + 2)])}


def put() -> Json:
    value = RANDOM.choice([{"value": "x"}, {"value": "y" * 3000}, {"value": ""}, {"ignore_value": True}])
    lease = RANDOM.choice([{}, {}, {"lease": RANDOM.randint(1, 4)}, {"ignore_lease": True}])
    return {"key": span()["key"], **value, **lease}


def transaction(depth: int) -> Json:
    def operation() -> Json:
        nested = [{"request_txn": transaction(depth - 1)}] if depth else []
        return RANDOM.choice([{"request_put": put()}, {"request_put": put()}, {"request_delete_range": span()}, *nested])

    targets = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}
    target, field = RANDOM.choice([*targets.items(), ("VALUE", "value")])
    test = {"target": target, field: "x" if field == "value" else RANDOM.choice([0, 1, 2, 90]), **span()}
    test["result"] = RANDOM.choice(["EQUAL", "NOT_EQUAL", "GREATER", "LESS"])
    return {"compare": [test], "success": [operation(), operation()], "failure": [operation()]}


def write(root: Gateway, app: Gateway, count: int) -> None:
    """etcd logs many of these requests, and then refuses them."""
    for _ in range(count):
        lease = {"ID": RANDOM.randint(1, 4)}
        requests = [
            *[(client, "kv/put", put()) for client in (root, root, app)],
            *[(root, "kv/txn", transaction(depth)) for depth in (0, 1)],
            (app, "kv/deleterange", span()),
            (root, "lease/grant", {"TTL": RANDOM.randint(3000, 4000), **lease}),
            (app, "lease/revoke", lease),
        ]
        client, method, request = RANDOM.choice(requests)
        with suppress(RefusedError):
            client.call(method, **request)


def change_accounts(root: Gateway, app: Gateway) -> None:
    for _ in range(120):
        user, role, keys = RANDOM.choice("uvw"), RANDOM.choice("rst"), {"key": RANDOM.choice("ab")}
        changes: list[tuple[str, Json]] = [
            ("user/add", {"name": user, "options": {"no_password": True}}),
            ("role/add", {"name": role}),
            ("user/grant", {"user": user, "role": role}),
            ("role/grant", {"name": role, "perm": {"permType": RANDOM.choice(["READ", "WRITE"]), **keys}}),
        ] * 3
        changes += [("user/revoke", {"name": user, "role": role}), ("role/revoke", {"role": role, **keys})]
        changes += [("user/delete", {"name": RANDOM.choice([user, "root"])}), ("role/delete", {"role": role})]
        method, request = RANDOM.choice(changes)
        with suppress(RefusedError):
            RANDOM.choice([root, root, app]).call(f"auth/{method}", **request)


def check_refusal(command: Command, *texts: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert done.returncode > 0 and all(text in done.stderr for text in texts), done


def fill(member: Members) -> tuple[Json, Path]:
    """Leaves a database that lags its log by nearly all requests, as no kill could be timed to do."""
    database, anyone = member.data_dir() / "member/snap/db", Gateway(member.base)
    member.start_as(QUICK_ETCD)
    write(anyone, anyone, 30)
    anyone.call("lease/grant", ID=9, TTL=5000)
    for batch in range(3):
        puts = [{"request_put": {"key": f"many/{batch}/{i}", "value": "v" * 1900, "lease": 9}} for i in range(100)]
        anyone.call("kv/txn", success=puts)
    member.stop()
    early = database.read_bytes()

    member.start_as(QUICK_ETCD)
    anyone.call("maintenance/alarm", action="ACTIVATE", alarm="NOSPACE", memberID=1)
    for method, request in (("kv/put", {"key": "full"}), ("lease/grant", {"ID": 8, "TTL": 5000})):
        with suppress(RefusedError):
            anyone.call(method, **request)
    anyone.call("maintenance/alarm", action="DEACTIVATE", alarm="NOSPACE", memberID=1)
    enable_logins(anyone)
    root, app = Gateway(member.base, ROOT), Gateway(member.base, APP)
    change_accounts(root, app)
    write(root, app, 400)
    root.call("kv/compaction", revision=MARK)
    check_refusal([member.kvd[0], "restore", database, "--to", member.directory / "new"], "running etcd")
    result = content(member.base, MARK), save(member, "by-etcd.db")
    member.kill(str(member.base))
    database.write_bytes(early)
    return result


def flipped(data: bytes, offset: int) -> bytes:
    return data[:offset] + bytes([data[offset] ^ 1]) + data[offset + 1 :]


def check_damaged_files(member: Members, snapshot: bytes) -> None:
    bad, to = member.directory / "bad.db", member.directory / "new"
    for data, text in (
        (snapshot[:50_000], "truncated"),
        (snapshot[:-1], "truncated"),
        (gzip.compress(snapshot)[:-100], "truncated"),
        (flipped(snapshot, 50_000), "SHA-256"),
        (flipped(snapshot, 17), "damaged"),
    ):
        bad.write_bytes(data)
        check_refusal([member.kvd[0], "restore", bad, "--to", to], str(bad), text)
        assert not to.exists()
    [log] = member.data_dir().glob("member/wal/*.wal")
    with log.open("r+b", buffering=0) as file:
        head = file.read(200_000)
        file.seek(0)
        file.write(flipped(head, head.index(b"vvvv")))
        check_refusal(member.command(member.kvd, member.base), str(log), "damaged")
        file.seek(0)
        file.write(head)


def check_restore(member: Members, snapshot: bytes, expected: Json) -> None:
    to = member.data_dir() / "member/kvd"
    to.parent.mkdir(parents=True)
    subprocess.run([member.kvd[0], "restore", "-", "--bump=0", "--to", to], input=snapshot, check=True)
    member.start_as(member.kvd)
    check_content(member, MARK, expected)
    member.stop()
    shutil.rmtree(member.data_dir())


def check_default_bump(member: Members, snapshot: Path) -> None:
    command: Command = [member.kvd[0], "restore", snapshot, "--to", member.directory / "bumped", "--json"]
    done = subprocess.run(command, capture_output=True, check=True)
    assert int(json.loads(done.stdout)["bump"]) >= 10**9, done


def check_unusable_logs(member: Members) -> None:
    database = member.data_dir() / "member/snap/db"
    member.start_as(QUICK_ETCD)
    member.stop()
    early = database.read_bytes()
    member.start_as(QUICK_ETCD)
    enable_logins(Gateway(member.base))
    with suppress(RefusedError):
        nested = {"request_txn": {"success": [{"request_put": {"key": "z"}}]}}
        Gateway(member.base, APP).call("kv/txn", success=[nested])
    member.stop()
    database.write_bytes(early)
    check_refusal(member.command(member.kvd, member.base), "only some releases")

    member.start_as(QUICK_ETCD, "--enable-v2")
    connection = HTTPConnection(HOST, member.base)
    connection.request("PUT", "/v2/keys/flannel/config?value=1")
    assert connection.getresponse().status == 201
    member.stop()
    check_refusal(member.command(member.kvd, member.base), "v2 API", "/flannel/config")


def check_listed_url_is_kept(member: Members) -> None:
    """Installers drop the flags of the first start, and listen on all addresses."""
    member.start_as(QUICK_ETCD)
    listed = Gateway(member.base).call("cluster/member/list")["members"][0]["peerURLs"]
    member.stop()
    flags = [flag for flag in member.command([], member.base) if "peer" not in str(flag) and "initial" not in str(flag)]
    member.run(str(member.base), [*member.kvd, *flags, f"--listen-peer-urls=http://0.0.0.0:{member.base + 5}"])
    until("the sole member serves", lambda: member.serves(member.base))
    assert Gateway(member.base).call("cluster/member/list")["members"][0]["peerURLs"] == listed
    member.stop()


def main(data: str) -> None:
    member, other = started(Members(data, "first", 27100)), started(Members(data, "other", 27110))
    expected, by_etcd = fill(member)
    assert len(expected["events"]) > 150
    check_damaged_files(member, by_etcd.read_bytes())
    before = etcd_files(member)
    member.start_as(member.kvd)
    check_content(member, MARK, expected)
    assert etcd_files(member) == before, "reads and logins leave etcd a way back"
    say("the replayed log equals etcd")
    check_default_bump(other, by_etcd)
    check_restore(other, gzip.compress(by_etcd.read_bytes()), expected)

    # The first login on etcd's port has made the password usable on the native one.
    native: Command = [member.kvctl_program, "-e", address(member.base + 5), "--user=root", "put", "native", "1"]
    secret = member.directory / "secret"
    secret.write_text(ROOT.split(":")[1])
    subprocess.run([*native, "--secret-file", secret], check=True)
    root = Gateway(member.base, ROOT)
    root.call("auth/user/add", name="new", password="third")
    write(root, Gateway(member.base, APP), 40)
    expected, by_kvd = content(member.base, MARK), save(member, "by-kvd.db")
    member.stop()
    bring_back(member)
    assert etcd_files(member) == before
    check_restore(other, by_kvd.read_bytes()[:-32], expected)

    restore_by_etcd(by_kvd, other)
    for program in (other.kvd, other.kvd, QUICK_ETCD):
        other.stop()
        (other.data_dir() / "member/snap/db").touch()
        other.start_as(program)
        check_content(other, MARK, expected)
        Gateway(other.base, "new:third")
    say("kvd and etcd serve kvd's snapshot")
    # This makes etcd rebalance every node of the tree that kvd wrote.
    root = Gateway(other.base, ROOT)
    root.call("kv/compaction", revision=root.call("kv/deleterange", **ALL_KEYS)["header"]["revision"], physical=True)
    other.stop()
    check_refusal(other.command(other.kvd, other.base), "etcd has written", "kvd.moved")
    shutil.rmtree(other.data_dir() / "member/snap")
    other.start_as(other.kvd)
    check_content(other, MARK, expected)
    member.start_as(member.kvd)
    member.stop()
    stale = member.data_dir() / "member/snap/db"
    assert stale.is_dir(), "a start of kvd retires the database again"
    check_refusal([member.kvd[0], "restore", stale, "--to", member.directory / "new"], "since the move")
    shutil.rmtree(member.data_dir() / "member/kvd")
    (member.data_dir() / "member/kvd").mkdir()
    check_refusal(member.command(member.kvd, member.base), "kvd's is gone")
    check_listed_url_is_kept(started(Members(data, "sole", 27130)))
    check_unusable_logs(started(Members(data, "unusable", 27120)))


run(main)
