"""The suites of scripts/suites.toml, and the hashes of their inputs."""

import hashlib
import json
import os
import subprocess
import tomllib
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from functools import cache, cached_property
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
# The files of a package that none of its programs contains.
NOT_SOURCE = ("tests/*", "benches/*", "examples/*", "*/tests/*", "*/tests.rs", "*_tests.rs", "*/fuzz.rs")
# These choose other programs, seeds or durations.
OVERRIDES = (
    "KVD_BIN", "KVCTL_BIN", "KEEPERD_BIN", "BROKER_BIN", "SEQUEL_BIN", "KV_TEST_KEEPER", "KV_TEST_ETCD",
    "SEED", "SEEDS", "SEQUEL_CHAOS_SECONDS", "KV_TEST_KUBERNETES_SOAK",
)


@dataclass
class Suite:
    name: str
    tests: list[str] = field(default_factory=list)
    command: str = ""
    zookeeper: str = "docker"
    needs: list[str] = field(default_factory=list)
    always: bool = False
    packages: list[str] = field(default_factory=list)
    files: list[str] = field(default_factory=list)

    def contains(self, test: str) -> bool:
        return any(fnmatchcase(test, pattern) for pattern in self.tests)

    def inputs(self) -> set[Path]:
        return set().union(*map(source_of, self.packages), *map(files_of, self.files))

    @cached_property
    def digest(self) -> str:
        """The hash of its definition and its inputs, as they are in the working tree when it is first asked for."""
        digest = hashlib.sha256(repr(self).encode())
        for file in sorted(self.inputs()):
            digest.update(f"{file.relative_to(ROOT)}\0".encode() + hashlib.sha256(file.read_bytes()).digest())
        return digest.hexdigest()[:16]


def is_customised() -> bool:
    """Whether this run differs from the suites' definitions. It then verifies none, and may take any time."""
    return any(variable in os.environ for variable in OVERRIDES)


def load_suites() -> list[Suite]:
    table = tomllib.loads((ROOT / "scripts/suites.toml").read_text())
    suites = []
    for name, own in table["suites"].items():
        shared = table["common"] if own.pop("common", True) else {}
        suites.append(Suite(name, **own | {key: common + own.get(key, []) for key, common in shared.items()}))
    return suites


@cache
def files_of(pathspec: str) -> set[Path]:
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", pathspec], cwd=ROOT, text=True)
    files = {ROOT / name for name in listed.split("\0") if (ROOT / name).is_file()}
    if not files:
        raise SystemExit(f"no file matches the input {pathspec}: correct it in scripts/suites.toml")
    return files


@cache
def workspace() -> dict[str, Any]:
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=ROOT))
    return {package["name"]: package for package in metadata["packages"]}


@cache
def source_of(name: str) -> set[Path]:
    """The files from which a package and its dependencies in the workspace are built."""
    package = workspace()[name]
    manifest = Path(package["manifest_path"])
    folder = manifest.parent
    # The folder of the harness also holds the other test packages, and the record of passes.
    files = files_of(str(folder / "src" if folder == ROOT / "tests" else folder)) | {manifest}
    own = {file for file in files if not any(fnmatchcase(str(file.relative_to(folder)), each) for each in NOT_SOURCE)}
    return own.union(*(source_of(each["name"]) for each in package["dependencies"] if "path" in each and each["kind"] != "dev"))
