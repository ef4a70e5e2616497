"""The guides and the operators' pages. What they say in words, such as "stop all members", is done here."""
import json
import re
from pathlib import Path

from network import HOSTS, connect, disconnect, on
from reader import Block, Page, Terminal

HEALTHY = "until kvctl status; do sleep 1; done"


def on_each(block: Block | str) -> list[Terminal]:
    return [on(host).start(block) for host in HOSTS]


def stop(terminals: list[Terminal]) -> None:
    for terminal in terminals:
        terminal.close()


def expect_value(own: Terminal, host: str, key: str, value: str) -> None:
    own.run(Block(f"until ETCDCTL_ENDPOINTS={host}:2379 etcdctl get {key}; do sleep 0.2; done", (value,)))


def readme_and_keys() -> None:
    disconnect()
    terminal = Terminal(Path())
    terminal.run('mkdir target; ln -s "$(dirname "$(command -v kvd)")" target/release')
    with Page("README.md") as page:
        # The tests of `kvd demo`, and CI itself, run these two.
        page.take("scripts/demo")
        page.take("scripts/test")
        Terminal(Path()).start(Block(page.take("kvd dev").code, ("all nodes serve",))).expect_output()
        Path("hello.py").write_text(page.take("etcd3gw").code)
        terminal.run(Block("python3 hello.py", ("[b'hello']",)))
    # One cluster serves all pages, since one page's keys must not break another's examples.
    for path in ["docs/guides/keys.md", "docs/guides/import-export.md", "docs/kvd/transactions.md", "docs/kvd/watches.md",
                 "docs/kvd/leases.md", "docs/kvd/history.md", "docs/reference/etcd-api.md", "docs/reference/etcd-metrics.md"]:
        for block in Page(path, "sh").rest():
            assert '"error"' not in terminal.run(block), block


def three_machines() -> None:
    own = connect([*HOSTS, "kv4"])
    with Page("docs/guides/three-machines.md") as page:
        nodes = on_each(page.take("kvd --peers"))
        own.run(page.take("kvctl status"))
        Path("kvd.toml").write_text(page.take("peers =").code)
    with Page("docs/operate/upgrading.md") as page:
        own.run(page.take("kvctl backup"))
        wait = page.take("kvctl status")
        for host in HOSTS:
            nodes.pop(0).close()
            nodes.append(on(host).start("kvd --config ../kvd.toml --data-dir data"))
            own.run(wait)
    with Page("docs/operate/membership.md") as page:
        removed, nodes[2] = nodes[2], on("kv4").start(page.take("kvd --peers"))
        own.run(page.take("member add"))
        # It must hear of its removal before the others stop, or it would outlive its cluster.
        assert removed.wait_for_exit() == 3
        assert sorted(re.findall(r"kv\d", own.run("kvctl member list"))) == ["kv1", "kv2", "kv4"]
        expect_value(own, "kv4", "greeting", "hello")
    with Page("docs/operate/backups.md") as page:
        own.run(page.take("kvctl backup"))
        own.run("kvctl put greeting later; scp monday.jsonl.gz kv1:")
        stop(nodes)
        restored = on("kv1").start(page.take("kvd restore"))
        expect_value(own, "kv1", "greeting", "hello")
        own.run("kvctl del greeting")
        own.run(page.take("kvctl restore"))
        expect_value(own, "kv1", "greeting", "hello")
        restored.close()
    with Page("docs/operate/recovery.md") as page:
        on("kv1").run(page.take("--dry-run"))
        on("kv1").start(page.take("kvd --peers"))
        expect_value(own, "kv1", "greeting", "later")


def closed_cluster() -> None:
    own = connect(HOSTS)
    with Page("docs/guides/closed-cluster.md") as page:
        own.run(page.take("certs init"))
        on_each(page.take("kvd --peers"))
        for block in page.rest():
            own.run(block)
    own.run(Block("kvctl --tls-ca certs/ca.pem get app/greeting || echo status $?", ("status 8",)))
    own.run(Block("! etcdctl --cacert certs/ca.pem --endpoints https://kv1:2379 get app/greeting", ("user name is empty",)))
    with Page("docs/guides/kubernetes.md") as page:
        own.run(page.take("role add"))
        own.run("kvctl --secure certs/kube-apiserver put /registry/key value")


def outside_zookeeper() -> None:
    own = connect(HOSTS)
    with Page("docs/operate/zookeeper.md") as page:
        keeper = page.take("keeperd --id 1").code
        for n, host in enumerate(HOSTS, 1):
            on(host).start(keeper.replace("--id 1", f"--id {n}"))
        on_each(page.take("kvd --zookeeper"))
    own.run(f"export KVCTL_ENDPOINTS=kv1:5000; {HEALTHY}; kvctl put greeting hello")
    expect_value(own, "kv3", "greeting", "hello")


def from_etcd_and_back() -> None:
    own = connect(HOSTS)

    def keys() -> list[object]:
        return json.loads(own.run("etcdctl get --prefix move/ -w json"))["kvs"]

    with Page("docs/guides/from-etcd.md") as page:
        first = page.take("ETCD_NAME")
        settings = first.code.removesuffix("etcd\n")
        members = on_each(first)
        own.run("until etcdctl --endpoints kv1:2379,kv2:2379,kv3:2379 endpoint health; do sleep 0.2; done")
        own.run(page.take("snapshot save"))
        in_etcd = keys()
        stop(members)
        members = on_each(settings + page.take("kvd etcd").code)
        own.run(page.take("endpoint health"))
        in_kvd = keys()
        assert in_kvd[1:] == in_etcd, (in_kvd, in_etcd)
        own.run(page.take("scp"))
        stop(members)
        members = on_each(settings + page.take("snapshot restore").code)
        expect_value(own, "kv1", "move/after", "written to kvd")
        assert keys() == in_kvd
        stop(members)
        on_each(settings + page.take("back-to-etcd").code)
        expect_value(own, "kv1", "move/before", "written to etcd")
        assert keys() == in_etcd
        own.run(page.take("kvd restore"))


def copy_of_etcd() -> None:
    own = connect(["kv1", "etcd1"])
    etcd = on("etcd1").start("etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd1:2379")
    own.run("until etcdctl --endpoints etcd1:2379 put greeting hello; do sleep 0.2; done")
    with Page("docs/guides/copy-etcd.md") as page:
        terminal = on("kv1")
        terminal.run(page.take("--dry-run"))
        terminal.run(page.take("kvd restore"))
        etcd.close()
        terminal.start(page.take("kvd --peers"))
    expect_value(own, "kv1", "greeting", "hello")
