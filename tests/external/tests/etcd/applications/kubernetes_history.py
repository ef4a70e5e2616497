"""One writer changes a collection, and all that lists and watches report must agree with its history."""

import itertools
import random
import time
from collections import namedtuple

from harness import say
from kube_api import ApiError, named
from kubernetes_client import exactly, join, name_of, spawn, version, versions

NAMES = [f"item-{number:02}" for number in range(40)]
LAST = "last"
PAGE = 4
# Seconds between the requests of the writer, and of a reader. They leave processor time to the other scenarios.
WRITER_PAUSE, READER_PAUSE = 0.04, 0.5

# `step` is the number of the write that made the object. A delete's response has no version.
Write = namedtuple("Write", "type name step version")
Event = namedtuple("Event", "type name step version")


def step_of(item):
    return int(item["metadata"]["annotations"]["step"])


def event(kind, item):
    return Event(kind, name_of(item), step_of(item), version(item))


class History:
    def __init__(self, world, path, template):
        self.world, self.path, self.template = world, path, template
        # A watch cache cannot serve a watch from before its own start.
        self.first = max(version(api.get(path)) for api in world.servers)
        self.writes, self.snapshots, self.replays = [], [], []
        # The newest version in a response to the writer.
        self.acknowledged = self.first

    def check(self):
        servers = self.world.servers
        watchers = [spawn(self.follow, api, self.first) for api in servers]
        join([spawn(self.write), *watchers, *(spawn(self.read, api) for api in servers)])
        events, others = (watcher.result() for watcher in watchers)
        assert events == others, f"{self.path}: the two API servers saw different events"
        for write, seen in zip(self.writes, events, strict=True):
            assert seen[:3] == write[:3] and write.version in (None, seen.version), f"{write} was seen as {seen}"
        assert all(a.version < b.version for a, b in itertools.pairwise(events)), "versions must increase"
        for start, replay in self.replays:
            assert replay == events[start : start + len(replay)], f"{self.path}: replay from {events[start]}: {replay}"
        self.check_snapshots(events)
        say(f"{self.path}: {len(events)} writes, {len(self.snapshots)} snapshots, {len(self.replays)} replays")

    def check_snapshots(self, events):
        state, pending = {}, events[::-1]
        for at, how, items in sorted(self.snapshots):
            while pending and pending[-1].version <= at:
                kind, name, _, written = pending.pop()
                state[name] = written
                if kind == "DELETED":
                    del state[name]
            assert items == sorted(state.items()), f"{self.path}: {how} at {at} has {items}, not {state}"

    def write(self):
        present = {}
        while not self.world.done.wait(WRITER_PAUSE):
            self.write_one(present, random.choice(NAMES))
        self.write_one(present, LAST)

    def write_one(self, present, name):
        api, step = random.choice(self.world.servers), len(self.writes)
        body = {**self.template, **named(name, annotations={"step": str(step)})}
        if name not in present:
            kind, present[name] = "ADDED", api.create(self.path, body)
        elif random.random() < 0.3:
            api.delete(f"{self.path}/{name}")
            self.writes.append(Write("DELETED", name, step_of(present.pop(name)), None))
            return
        else:
            body["metadata"]["resourceVersion"] = str(version(present[name]))
            kind, present[name] = "MODIFIED", self.update(api, f"{self.path}/{name}", body)
        assert step_of(present[name]) == step, f"step {step} resulted in {present[name]}"
        self.acknowledged = version(present[name])
        self.writes.append(Write(kind, name, step, self.acknowledged))

    def update(self, api, path, body):
        try:
            return api.update(path, body)
        except ApiError as error:
            if error.code == 409 and error.repeated:
                return api.get(path)
            raise

    def events(self, api, after):
        """Resumes when the API server ends the watch, as Kubernetes' clients do."""
        while True:
            for kind, item in api.watch(self.path, resourceVersion=after):
                after = version(item)
                yield event(kind, item)

    def follow(self, api, after):
        seen = []
        for each in self.events(api, after):
            seen.append(each)
            if each.name == LAST:
                return seen

    def read(self, api):
        readers = [self.list_in_pages, self.list_as_stream, self.list_in_the_past, self.replay]
        succeeded = set()
        for reader in itertools.cycle(readers):
            if self.world.done.wait(READER_PAUSE):
                break
            recent = [i for i, write in enumerate(self.writes[:-1]) if write.version][-30:]
            if not recent:
                continue
            index = random.choice(recent)
            reader(api, index)
            succeeded.add(reader)
        assert len(succeeded) == len(readers), f"{api.name}: only {succeeded} ever succeeded"

    def list_in_pages(self, api, _):
        floor = self.acknowledged
        at = self.note_pages(api)
        assert at >= floor, f"{api.name}: a list at {at} began after a write at {floor}"

    def list_in_the_past(self, api, index):
        wanted = self.writes[index].version
        assert self.note_pages(api, **exactly(wanted)) == wanted

    def note_pages(self, api, **query):
        pages = []
        for page in api.pages(self.path, PAGE, **query):
            pages.append(page)
            # Writes come between the pages.
            time.sleep(WRITER_PAUSE)
        items = [item for page in pages for item in page["items"]]
        remaining = len(items)
        for page in pages:
            remaining -= len(page["items"])
            assert version(page) == version(pages[0]), f"{api.name}: pages of different versions"
            assert page["metadata"].get("remainingItemCount", 0) == remaining, f"{api.name}: {page['metadata']}"
        self.snapshots.append((version(pages[0]), f"{api.name}: a list {query}", versions(items)))
        return version(pages[0])

    def list_as_stream(self, api, _):
        floor, items = self.acknowledged, []
        query = {"sendInitialEvents": "true", "allowWatchBookmarks": "true", "resourceVersionMatch": "NotOlderThan"}
        for kind, item in api.watch(self.path, **query):
            if kind == "BOOKMARK":
                assert version(item) >= floor, f"{api.name}: a stream at {version(item)} after a write at {floor}"
                self.snapshots.append((version(item), f"{api.name}: a streaming list", sorted(versions(items))))
                return
            assert kind == "ADDED"
            items.append(item)
        raise AssertionError(f"{api.name}: a streaming list has no end")

    def replay(self, api, index):
        """Watches from an old version up to the newest write."""
        count = len(self.writes) - index - 1
        events = self.events(api, self.writes[index].version)
        self.replays.append((index + 1, list(itertools.islice(events, count))))
