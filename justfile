# Run `just` for a list. `check` never writes; `fix` does.

set shell := ["bash", "-euo", "pipefail", "-c"]

# The list of recipes.
default:
    @just --list

# Subjects of commits, format, lints, dependency rules, references and documentation.
check:
    .ci/commits
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --all-features -- -D warnings
    .ci/script-lints
    .ci/dependency-rules
    scripts/features --check
    .ci/references
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --document-private-items --quiet

# Format, and repair what clippy can.
fix:
    cargo clippy --workspace --all-targets --all-features --fix --allow-dirty --allow-staged
    cargo fmt --all

# A guided tour of a cluster of three nodes.
demo *ARGS:
    scripts/demo {{ ARGS }}

# The tests that need only Rust, or those of them whose names contain a word.
test *WORDS:
    scripts/test --rust {{ WORDS }}

# The tests of one crate: `just t kvd`, `just t state reclaim`, `just t system etcd::`.
t CRATE *WORDS:
    scripts/test --crate {{ CRATE }} {{ WORDS }}

# All tests, also those with Docker, real clients, PostgreSQL and chaos; as root.
test-all *ARGS:
    scripts/test {{ ARGS }}

# Faults of every kind against real processes, with all that clients hear checked: `just chaos --faults 1000`, `--hours 8`; as root.
chaos *ARGS:
    cargo run --release --quiet -p quorumkv-chaos -- {{ ARGS }}

# The long runs: `just prove` prints their progress, `just prove simulation --minutes 30` continues one.
[positional-arguments]
prove *ARGS:
    scripts/prove "$@"

# What CI runs.
ci:
    bash .ci/run

# Explore a model of the protocol: `just model --nodes 3 --epochs 3 --writes 1`.
model *ARGS:
    cargo run --release -p quorumkv-model -- {{ ARGS }}

# Licences, known vulnerabilities and sources of the dependencies (needs cargo-deny).
deny:
    @command -v cargo-deny >/dev/null || { echo "cargo-deny is not installed: cargo install --locked cargo-deny" >&2; exit 1; }
    cargo deny check

# The Debian package of all programs, in target/debian.
package *ARGS:
    scripts/package {{ ARGS }}

# The image of all programs, compiled here.
image:
    tests/kvd-image/build

# A ZooKeeper image, where none can be pulled.
zookeeper-image:
    tests/zookeeper-image/build

# Three ZooKeepers and three kvd in the background, at 127.0.0.1:5000, :5001 and :5002.
up:
    @docker image inspect "${KVD_IMAGE:-quorumkv:local}" >/dev/null 2>&1 || just image
    @docker image inspect "${ZOOKEEPER_IMAGE:-zookeeper:3.9}" >/dev/null 2>&1 || just zookeeper-image
    just compose up -d

# Stop them; `just down -v` deletes their data as well.
down *ARGS:
    just compose down {{ ARGS }}

# Docker compose, as a plugin or the older command, with the ZooKeeper image that is there.
compose *ARGS:
    #!/usr/bin/env bash
    set -euo pipefail
    if [[ -z ${ZOOKEEPER_IMAGE:-} ]] && ! docker image inspect zookeeper:3.9 >/dev/null 2>&1; then
        export ZOOKEEPER_IMAGE=quorumkv-zookeeper:local
    fi
    if docker compose version >/dev/null 2>&1; then docker compose {{ ARGS }}; else docker-compose {{ ARGS }}; fi

# Simulated clusters: many seeds, or one seed with all that happens in it.
sim *ARGS:
    QUORUMKV_COMMIT=simulated cargo run --profile sim --quiet -p quorumkv-simulator -- {{ ARGS }}

# Real nodes on simulated hosts: `just nodes --seeds 100`, or `just nodes 17` for the logs of one seed.
nodes *ARGS:
    cargo run --quiet -p quorumkv-nodes -- {{ ARGS }}

# Which deliberate bugs the simulator finds, and how soon.
mutants *ARGS:
    QUORUMKV_COMMIT=simulated cargo run --profile sim --quiet -p quorumkv-simulator -- mutants {{ ARGS }}

# Fuzz all decoders and the recovery of logs, or some targets: `just fuzz --seconds 20`, `just fuzz snapshot`, `just fuzz --list`.
fuzz *ARGS:
    scripts/fuzz {{ ARGS }}

# Measurements: `just bench figures` writes docs/reference/performance.md; `just bench` lists the others.
bench *ARGS="--help":
    scripts/bench {{ ARGS }}

# What codec, log, core and state cost by themselves: `just microbench`, `just microbench -p quorumkv-wal -- --quick`.
microbench *ARGS:
    #!/usr/bin/env bash
    set -euo pipefail
    [[ -z "{{ ARGS }}" ]] || exec cargo bench --bench '*' {{ ARGS }}
    cargo bench --bench '*' -p quorumkv-protocol -p quorumkv-wal -p quorumkv-replica -p kvd-state

# Build the manual as a site with search; `just site --serve` also serves it.
site *ARGS:
    scripts/site {{ ARGS }}
