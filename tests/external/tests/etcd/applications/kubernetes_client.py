"""A client of the Kubernetes API that survives the loss of a node of the store, and no other error."""

import re
import threading
import time
from concurrent.futures import FIRST_EXCEPTION, Future, wait
from contextlib import contextmanager

from kube_api import PATIENCE, Api, ApiError, named

# etcd's client does not repeat a write that was on its way to the killed node. Errors that the store itself
# answers begin with "etcdserver:", and none of those is excused.
LOST_CONNECTION = re.compile(r"code = Unavailable desc = .*(EOF|connection reset|broken pipe|transport is closing)")


class Client(Api):
    """Repeats a request whose outcome is unknown. An `ApiError` then has `repeated` set."""

    lost = 0

    def __init__(self, api):
        vars(self).update(vars(api))

    def request(self, method, path, body, **query):
        deadline, repeated = time.monotonic() + PATIENCE, False
        while True:
            try:
                return super().request(method, path, body, **query)
            except ApiError as error:
                error.repeated = repeated
                lost = LOST_CONNECTION.search(error.message)
                if not (lost or error.code == 429) or time.monotonic() > deadline:
                    raise
                if lost:
                    repeated = True
                    Client.lost += 1
            time.sleep(0.1)

    def create(self, path, body, **query):
        try:
            return super().create(path, body, **query)
        except ApiError as error:
            if error.code == 409 and error.repeated:
                return self.get(f"{path}/{body['metadata']['name']}")
            raise

    def delete(self, path, options=None, **query):
        try:
            return super().delete(path, options, **query)
        except ApiError as error:
            if error.code == 404 and error.repeated:
                return {}
            raise

    def find(self, path):
        try:
            return self.get(path)
        except ApiError as error:
            if error.code == 404:
                return None
            raise

    def items(self, path, **query):
        return self.get(path, **query)["items"]

    def namespace(self, name):
        """Creates it, and returns its path."""
        self.create("/api/v1/namespaces", named(name))
        return f"/api/v1/namespaces/{name}"


def version(item):
    return int(item["metadata"]["resourceVersion"])


def name_of(item):
    return item["metadata"]["name"]


def versions(items):
    return [(name_of(item), version(item)) for item in items]


def exactly(resource_version):
    return {"resourceVersion": resource_version, "resourceVersionMatch": "Exact"}


@contextmanager
def refused(code, text=""):
    """The block must fail with this code, and this text in the message."""
    try:
        yield
    except ApiError as error:
        if error.code != code or text not in error.message:
            raise
    else:
        raise AssertionError(f"a request succeeded that should fail with {code} {text}")


def spawn(function, *arguments):
    """Unlike an executor's, this thread does not delay the report of another's failure."""
    future = Future()

    def call():
        try:
            future.set_result(function(*arguments))
        except (Exception, SystemExit) as error:  # noqa: BLE001 (the future has it)
            future.set_exception(error)

    threading.Thread(target=call, daemon=True).start()
    return future


def join(futures):
    """The results of all, or the first failure."""
    for future in wait(futures, return_when=FIRST_EXCEPTION).done:
        future.result()
    return [future.result() for future in futures]
