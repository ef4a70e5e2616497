"""Any two of three members serve etcd's data, whichever member is late or lost during the move."""

import shutil
from functools import partial

from etcd_members import Gateway, Members
from harness import run, say, started
from kube_api import until
from moving_content import ETCD


def start(members: Members, *ports: int) -> None:
    for port in ports:
        members.run(str(port), members.command(members.kvd, port))


def await_keys(members: Members, count: int, *ports: int) -> None:
    for port in ports:
        until(f"{port} serves", partial(members.serves, port))
        assert Gateway(port).call("kv/range", key="a", range_end="z")["count"] == str(count)


def has_logged(members: Members, port: int, text: str) -> bool:
    return text in (members.directory / f"{port}.log").read_text()


def fill(members: Members, lagging: int) -> None:
    """One member lacks the second key. The others stop one after the other, so their logs may end differently."""
    members.start_as(ETCD, "--heartbeat-interval=50", "--election-timeout=500")
    Gateway(members.base).call("kv/put", key="a", value="1")
    await_keys(members, 1, lagging)
    members.processes[str(lagging)].terminate()
    members.processes.pop(str(lagging)).wait()
    others = [port for port in members.ports() if port != lagging]
    await_keys(members, 1, *others)
    Gateway(others[0]).call("kv/put", key="b", value="2")
    await_keys(members, 2, *others)
    members.stop()
    shutil.copytree(members.directory, members.directory / "etcd", ignore=shutil.ignore_patterns("*.tmp"))


def reset(members: Members, *ports: int) -> None:
    for port in ports:
        shutil.rmtree(members.data_dir(port))
        shutil.copytree(members.directory / "etcd" / str(port), members.data_dir(port))
        (members.directory / f"{port}.log").write_text("")


def main(data: str) -> None:
    members = started(Members(data, "faults", 27100, 3))
    first, second, lagging = members.ports()
    fill(members, lagging)

    start(members, first, lagging)
    await_keys(members, 2, first, lagging)
    members.kill(str(first))
    start(members, second)
    await_keys(members, 2, second, lagging)
    assert has_logged(members, second, "with the same data") and has_logged(members, lagging, "will fetch")
    say("a late member takes the place of the founder, without a transfer")

    Gateway(second).call("kv/put", key="c", value="3")
    members.kill(str(second))
    reset(members, second)
    start(members, second)
    until("a second conversion waits", lambda: has_logged(members, second, "does not expect this member's data"))
    members.stop()

    reset(members, *members.ports())
    start(members, first, lagging)
    until("the lagging member joins", lambda: has_logged(members, lagging, "will fetch"))
    members.kill(str(first))
    start(members, second)
    await_keys(members, 2, second, lagging)
    Gateway(second).call("kv/put", key="c", value="3")
    start(members, first)
    await_keys(members, 3, first)
    say("the others serve if the only copy of the chosen data is lost, and its member follows them")


run(main)
