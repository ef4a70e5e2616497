"""Runs rustc and rustdoc directly, on the metadata that cargo has written for today's crates."""
import json
import os
import subprocess
import tomllib
from pathlib import Path

from .rust_syntax import Json

ROOT = Path(__file__).resolve().parents[2]
# Cargo and the build script set these for `env!`. No program is run, so any value does.
BUILD_VARIABLES = dict.fromkeys(("CARGO_MANIFEST_DIR", "CARGO_PKG_VERSION", "COMMIT"), "unused")


def output_of(*command: str | Path) -> bytes:
    return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout


def extract(commit: str, directory: Path) -> Path:
    """Writes the files of a commit into a new folder of the directory."""
    tree = directory / commit
    tree.mkdir()
    subprocess.run(["tar", "-xmC", tree], input=output_of("git", "archive", commit), check=True)
    return tree


def checked_crates(cargo: list[str]) -> dict[str, Path]:
    """The metadata of the workspace's libraries and of their direct dependencies, by crate name."""
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    # The lock file adds the version to a name if it has several.
    direct = {name for package in locked if "source" not in package for name in package.get("dependencies", [])}
    crates = {}
    for line in output_of("cargo", cargo[0], "--message-format=json-render-diagnostics", *cargo[1:]).splitlines():
        message = json.loads(line)
        if message["reason"] != "compiler-artifact" or message["profile"]["test"] or "lib" not in message["target"]["kind"]:
            continue
        source, _, package = message["package_id"].partition("#")
        is_direct = source.startswith("path+") or direct & {package.replace("@", " "), package.partition("@")[0]}
        # A crate that also has an rlib was built for a macro or a build script.
        if is_direct and all(name.endswith(".rmeta") for name in message["filenames"]):
            crates[message["target"]["name"]] = Path(message["filenames"][0])
    return crates


def common_options(crates: dict[str, Path], out: Path) -> list[str]:
    return [
        "--edition=2024",
        "--cap-lints=allow",
        f"--out-dir={out}",
        *(f"-Ldependency={folder}" for folder in {path.parent for path in crates.values()}),
        *(f"--extern={name}={path}" for name, path in crates.items()),
    ]


def errors_of(source: Path, crates: dict[str, Path], out: Path, *options: str) -> list[Json]:
    """Checks a crate, and returns rustc's errors."""
    command = ["rustc", str(source), "--emit=metadata", "--error-format=json", *common_options(crates, out), *options]
    result = subprocess.run(command, cwd=ROOT, env=os.environ | BUILD_VARIABLES, capture_output=True, text=True, check=False)
    messages = [json.loads(line) for line in result.stderr.splitlines() if line.startswith("{")]
    errors = [m for m in messages if m["level"] == "error" and not m["message"].startswith("aborting due to")]
    if result.returncode != (1 if errors else 0):
        raise SystemExit(f"rustc exited with status {result.returncode} for {source}:\n{result.stderr}")
    return errors


def document(tree: Path, roots: list[str], today: dict[str, Path]) -> dict[str, Json]:
    """rustdoc's JSON for these libraries of a tree, and for the libraries of that tree that they use."""
    metadata = output_of("cargo", "metadata", "--no-deps", "--format-version=1", "--manifest-path", tree / "Cargo.toml")
    packages = {package["name"].replace("-", "_"): package for package in json.loads(metadata)["packages"]}
    crates = {name: path for name, path in today.items() if not name.startswith("quorumkv_")}
    documents: dict[str, Json] = {}

    def source(name: str) -> Path:
        return Path(packages[name]["manifest_path"]).parent / "src/lib.rs"

    def visit(name: str) -> None:
        if name in documents:
            return
        for dependency in packages[name]["dependencies"]:
            used = dependency["name"].replace("-", "_")
            if dependency["kind"] is None and used in packages and used not in crates:
                visit(used)
                if errors := errors_of(source(used), crates, tree, "--crate-type=lib", f"--crate-name={used}"):
                    raise SystemExit("".join(error["rendered"] for error in errors))
                crates[used] = tree / f"lib{used}.rmeta"
        unstable = ["-Zunstable-options", "--output-format=json", "--document-hidden-items"]
        command = ["rustdoc", str(source(name)), f"--crate-name={name}", *unstable, *common_options(crates, tree)]
        subprocess.run(command, cwd=ROOT, env=os.environ | BUILD_VARIABLES | {"RUSTC_BOOTSTRAP": "1"}, check=True)
        documents[name] = json.loads((tree / f"{name}.json").read_text())

    for root in roots:
        visit(root)
    return documents
