"""What the API server's storage layer expects of the store, as far as the Kubernetes API shows it."""

import itertools
import time

from harness import say
from kube_api import ApiError, named, until
from kubernetes_client import exactly, join, name_of, refused, spawn, version, versions

INCREMENTERS, INCREMENTS = 4, 25


def conditional_writes(world):
    for api in world.servers:
        maps = api.namespace(f"conditions-{api.name}") + "/configmaps"
        first = api.create(maps, named("one", finalizers=["example.com/hold"]))
        with refused(409, "already exists"):
            api.request("POST", maps, named("one"))
        second = api.patch(f"{maps}/one", {"data": {"key": "value"}})
        assert version(second) > version(first)
        assert version(api.update(f"{maps}/one", second)) == version(second), "an update that changes nothing"
        with refused(409, "has been modified"):
            api.update(f"{maps}/one", first)
        with refused(409, "ResourceVersion"):
            api.delete(f"{maps}/one", {"preconditions": {"resourceVersion": str(version(first))}})
        api.delete(f"{maps}/one")
        assert "deletionTimestamp" in api.get(f"{maps}/one")["metadata"]
        try:
            api.patch(f"{maps}/one", {"metadata": {"finalizers": None}})
        except ApiError as error:
            if not (error.code == 404 and error.repeated):
                raise
        assert not api.find(f"{maps}/one")
        assert version(api.create(maps, named("one"))) > version(second)


def optimistic_updates(world):
    """Each incrementer also counts its own increments in the object, which settles an unknown outcome."""
    maps = world.cached.namespace("counter") + "/configmaps"
    world.cached.create(maps, {**named("counter"), "data": {"total": "0"}})

    def increment(api, me):
        acknowledged = conflicts = 0
        while True:
            counter = api.get(f"{maps}/counter")
            mine = int(counter["data"].get(me, 0))
            assert mine >= acknowledged, f"increment {acknowledged} of {me} is lost: {counter}"
            if mine == INCREMENTS:
                return conflicts
            counter["data"] |= {me: str(mine + 1), "total": str(int(counter["data"]["total"]) + 1)}
            try:
                api.update(f"{maps}/counter", counter)
                acknowledged = mine + 1
            except ApiError as error:
                if error.code != 409:
                    raise
                conflicts += 1
            time.sleep(0.1)

    conflicts = sum(join([spawn(increment, world.servers[i % 2], f"by-{i}") for i in range(INCREMENTERS)]))
    assert world.uncached.get(f"{maps}/counter")["data"]["total"] == str(INCREMENTERS * INCREMENTS)
    assert conflicts > 0, "the updates never met"
    say(f"{INCREMENTERS * INCREMENTS} increments, {conflicts} conflicts")


def selections(world):
    # The keys of this namespace sort directly before those of the other.
    neighbour = world.cached.namespace("select-more") + "/podtemplates"
    path = world.cached.namespace("select") + "/podtemplates"
    template = {"template": {"spec": {"containers": [{"name": "main", "image": "none"}]}}}
    world.cached.create(neighbour, {**template, **named("t-00", labels={"rare": "yes"})})
    for number in range(20):
        labels = {"rare": "yes" if number in (3, 19) else "no"}
        world.uncached.create(path, {**template, **named(f"t-{number:02}", labels=labels)})
    for api in world.servers:
        pages = api.pages(path, 1, labelSelector="rare=yes")
        assert [name_of(item) for page in pages for item in page["items"]] == ["t-03", "t-19"]
        assert len(api.items(path, fieldSelector="metadata.name=t-07")) == 1
        assert api.items(path, fieldSelector="metadata.name=t-0") == []
        kind, item = next(api.watch(path, fieldSelector="metadata.name=t-07"))
        assert (kind, name_of(item)) == ("ADDED", "t-07")
    world.uncached.delete(path, labelSelector="rare=no")
    for api in world.servers:
        assert [name_of(item) for item in api.items(path)] == ["t-03", "t-19"]
    world.cached.delete(path)
    for api in world.servers:
        assert (len(api.items(path)), len(api.items(neighbour))) == (0, 1)


def large_objects(world):
    """An event holds two values, and the list exceeds gRPC's default limit of 4 MiB.

    A PriorityClass may have any size, and no other scenario waits for its cache. As custom resources, such objects
    would take a slow machine longer than the API server allows.
    """
    path, size = "/apis/scheduling.k8s.io/v1/priorityclasses", 1_500_000

    def large(name, length, letter="x"):
        return {**named(name, labels={"large": "yes"}), "description": letter * length}

    def follow(api, after):
        events = api.watch(path, resourceVersion=after, fieldSelector="metadata.name=large-0")
        return [(kind, item["description"]) for kind, item in itertools.islice(events, 3)]

    watchers = [spawn(follow, api, version(api.get(path))) for api in world.servers]
    for number in range(3):
        world.uncached.create(path, large(f"large-{number}", size))
    last = version(world.cached.update(f"{path}/large-0", large("large-0", size, "y")))
    until("the cache has all", lambda: version(world.cached.get(f"{path}/large-0", resourceVersion=0)) == last)
    for api in world.servers:
        texts = [item["description"] for item in api.items(path, labelSelector="large")]
        assert texts == ["y" * size, "x" * size, "x" * size]
    with refused(500, "etcdserver: request is too large"):
        world.uncached.create(path, large("too-large", 1_700_000))
    world.cached.delete(path, labelSelector="large")
    for seen in join(watchers):
        assert seen == [("ADDED", "x" * size), ("MODIFIED", "y" * size), ("DELETED", "y" * size)]


def future_versions(world):
    path = "/api/v1/namespaces/default/limitranges"
    future = version(world.uncached.get(path)) + 10**9
    for api in world.servers:
        for match in ("Exact", "NotOlderThan"):
            with refused(504, "Too large resource version"):
                api.get(path, resourceVersion=future, resourceVersionMatch=match)
    watcher = spawn(lambda: list(world.uncached.watch(path, resourceVersion=future, timeoutSeconds=3)))
    for number in itertools.count():
        world.cached.create(path, named(f"early-{number}"))
        if watcher.done():
            break
        time.sleep(0.5)
    assert watcher.result() == [], "a watch from the future has events from before its start"


def compaction(world):
    path = world.cached.namespace("compaction") + "/resourcequotas"
    for name in ("a", "b", "c"):
        world.cached.create(path, named(name))
    page = world.uncached.get(path, limit=1)
    old, token = version(page), {"continue": page["metadata"]["continue"]}
    world.cached.delete(f"{path}/b")
    world.cached.create(path, named("d"))
    newest = version(world.uncached.get(path))

    def is_compacted(api, at):
        try:
            items = api.items(path, **exactly(at))
        except ApiError as error:
            if error.code == 410:
                return True
            raise
        assert [name_of(item) for item in items] == (["a", "b", "c"] if at == old else ["a", "c", "d"])
        return False

    # The cache learns of the compaction by a watch of the key `compact_rev_key`.
    for api in (world.uncached, world.cached):
        until(f"{api.name} has compacted {old}", lambda api=api: is_compacted(api, old))
    until(f"{newest} is compacted", lambda: is_compacted(world.uncached, newest))
    with refused(410, "too old"):
        next(world.uncached.watch(path, resourceVersion=old))
    with refused(410, "continue parameter is too old"):
        try:
            world.uncached.get(path, **token)
        except ApiError as error:
            token = {"continue": error.status["metadata"].get("continue")}
            raise
    assert [name_of(item) for item in world.uncached.items(path, **token)] == ["c", "d"]


def events_expire(world):
    path = world.cached.namespace("expiry") + "/events"
    before, sent = version(world.cached.get(path)), time.monotonic()
    watcher = spawn(lambda: list(itertools.islice(world.cached.watch(path, resourceVersion=before), 2)))
    world.uncached.create(path, {**named("brief"), "involvedObject": {"namespace": "expiry"}})
    assert [kind for kind, _ in watcher.result()] == ["ADDED", "DELETED"]
    assert time.monotonic() - sent >= world.event_ttl, "the event has expired early"
    assert world.uncached.items(path) == []


def caches_match_the_store(world):
    """The API server's own consistency check, which it first makes after five minutes."""
    paths = []
    for group in ("/api/v1", "/apis/apps/v1", "/apis/coordination.k8s.io/v1", "/apis/example.com/v1"):
        resources = world.cached.get(group)["resources"]
        paths += [f"{group}/{resource['name']}" for resource in resources if "watch" in resource["verbs"]]
    for count, path in enumerate(itertools.cycle(paths)):
        if world.done.wait(0.3) and count >= len(paths):
            return say(f"{count} comparisons of a cache with the store")
        cached = world.cached.get(path, resourceVersion=0)
        stored = world.uncached.get(path, **exactly(version(cached)))
        assert versions(cached["items"]) == versions(stored["items"]), f"{path} at {version(cached)}"
        # A consistent list of an idle resource has to wait for the progress of its watch.
        assert version(world.cached.get(path, limit=1)) >= version(cached)


SCENARIOS = [conditional_writes, optimistic_updates, selections, future_versions]
# A watch without a cache asks for no progress notifications. When its node is killed, it resumes at its last event,
# which a slow machine may have compacted by then.
BEFORE_COMPACTION = [large_objects, events_expire]
