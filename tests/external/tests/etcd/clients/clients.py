"""Uses a server of etcd's API through a Python client. Usage: clients.py URL aetcd|etcd3gw"""

import asyncio
import faulthandler
import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from urllib.parse import urlsplit

import aetcd
import etcd3gw
from etcd3gw.exceptions import Etcd3Exception

# More than the 64 KiB of HTTP/2's first window, and less than etcd's limit.
LARGE = bytes(range(256)) * 4000
WORKERS, INCREMENTS = 4, 5


def equal(found, expected):
    assert found == expected, f"{found!r:.500} instead of {expected!r:.500}"


async def aetcd_keys(client):
    first = await client.put(b"grpc/a", b"1")
    equal((await client.put(b"grpc/a", b"2", prev_kv=True)).prev_kv.value, b"1")
    found = await client.get(b"grpc/a")
    equal((found.value, found.version, found.create_revision), (b"2", 2, first.header.revision))
    equal(await client.get(b"grpc/absent"), None)
    await client.put(b"grpc/large", LARGE)
    listed = await client.get_prefix(b"grpc/", sort_order="descend")
    equal([(item.key, item.value) for item in listed], [(b"grpc/large", LARGE), (b"grpc/a", b"2")])
    equal([await client.replace(b"grpc/a", b"2", b"3") for _ in range(2)], [True, False])
    txn = client.transactions
    held, results = await client.transaction(
        [txn.version(b"grpc/a") > 2], [txn.put(b"grpc/b", b"4"), txn.get(b"grpc/b")], []
    )
    equal((held, results[1][0][0]), (True, b"4"))
    equal((await client.delete_prefix(b"grpc/")).deleted, 3)
    return first.header.revision


async def aetcd_watches(client, old_revision):
    watch = await client.watch_prefix(b"grpc/", prev_kv=True)
    await client.put(b"grpc/w", b"1")
    last = await client.delete(b"grpc/w")
    events = aiter(watch)
    put, delete = await anext(events), await anext(events)
    equal((put.kind, put.kv.value, delete.kind, delete.prev_kv.value), ("PUT", b"1", "DELETE", b"1"))
    await watch.cancel()
    equal((await client.watch_once(b"grpc/a", start_revision=old_revision)).kv.value, b"1")
    await client.compact(last.header.revision)
    try:
        await anext(aiter(await client.watch(b"grpc/a", start_revision=old_revision)))
    except aetcd.RevisionCompactedError as error:
        equal(error.compacted_revision, last.header.revision)
    else:
        raise AssertionError("a compacted revision was watched")


async def aetcd_leases(client):
    lease = await client.lease(600)
    await client.put(b"grpc/leased", b"1", lease=lease)
    equal((await lease.granted_ttl(), list(await lease.keys())), (600, [b"grpc/leased"]))
    equal((await lease.refresh()).TTL, 600)
    await lease.revoke()
    equal((await client.get(b"grpc/leased"), await lease.remaining_ttl()), (None, -1))


async def aetcd_counts(client):
    for _ in range(INCREMENTS):
        while True:
            found = await client.get(b"grpc/counter")
            if await client.replace(b"grpc/counter", found.value, b"%d" % (int(found.value) + 1)):
                break


async def use_aetcd(host, port):
    async with aetcd.Client(host, port) as client:
        await aetcd_watches(client, await aetcd_keys(client))
        await aetcd_leases(client)
        await client.put(b"grpc/counter", b"0")
        await asyncio.gather(*(aetcd_counts(client) for _ in range(WORKERS)))
        equal(int((await client.get(b"grpc/counter")).value), WORKERS * INCREMENTS)
        async with client.lock(b"grpc/lock") as lock:
            equal((await lock.is_acquired(), await client.lock(b"grpc/lock").acquire(timeout=0)), (True, False))
        status = await client.status()
        assert status.db_size > 0 and status.leader.client_urls, vars(status)
        equal([alarm async for alarm in client.list_alarms()], [])


def gateway_keys(client):
    equal([client.create("json/a", "1") for _ in range(2)], [True, False])
    equal([client.replace("json/a", "1", "2") for _ in range(2)], [True, False])
    client.put("json/large", LARGE)
    equal((client.get("json/large"), client.get("json/absent")), ([LARGE], []))
    listed = client.get_prefix("json/", sort_order="descend")
    equal([(item["key"], item["version"]) for _, item in listed], [(b"json/large", "1"), (b"json/a", "2")])
    equal([client.delete("json/large") for _ in range(2)], [True, False])
    try:
        client.put("json/a", "1", lease=etcd3gw.Lease(1234, client))
    except Etcd3Exception as error:
        assert "requested lease not found" in error.detail_text, error.detail_text
    else:
        raise AssertionError("an unknown lease was accepted")
    return int(listed[1][1]["create_revision"])


def gateway_watches(client, start):
    # It parses each HTTP chunk as one message, so a burst and a large event must keep their bounds.
    events, cancel = client.watch_prefix("json/", start_revision=start)
    equal([event["kv"].get("value") for event in islice(events, 4)], [b"1", b"2", LARGE, None])
    with ThreadPoolExecutor(WORKERS) as pool:
        list(pool.map(lambda i: client.put(f"json/{i}", str(i)), range(40)))
    equal(sorted(int(event["kv"]["value"]) for event in islice(events, 40)), list(range(40)))
    cancel()


def gateway_leases(client):
    lease = client.lease(600)
    client.put("json/leased", "1", lease=lease)
    equal((lease.refresh(), lease.keys(), 0 < lease.ttl() <= 600), (600, [b"json/leased"], True))
    lease.revoke()
    equal((client.get("json/leased"), lease.refresh()), ([], -1))
    with client.lock("json") as lock:
        equal((lock.is_acquired(), client.lock("json").acquire()), (True, False))
    equal(client.lock("json").acquire(), True)


def use_etcd3gw(host, port):
    client = etcd3gw.client(host, port)
    gateway_watches(client, gateway_keys(client))
    gateway_leases(client)
    assert client.status()["leader"] in [member["ID"] for member in client.members()]


def main():
    # Neither client has a timeout by default.
    faulthandler.dump_traceback_later(120, exit=True)
    url, client = urlsplit(sys.argv[1]), sys.argv[2]
    if client == "aetcd":
        asyncio.run(use_aetcd(url.hostname, url.port))
    else:
        use_etcd3gw(url.hostname, url.port)
    print("all is well")


main()
