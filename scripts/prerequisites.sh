# shellcheck shell=bash
# Installs and starts what the tests of `scripts/test` need. It is sourced after `sections.sh`.

# Programs that machines often have from elsewhere than Debian's package.
declare -rA PROGRAM_OF=([docker.io]=docker [nodejs]=node [golang-go]=go [openjdk-17-jdk-headless]=jlink)

is_installed() { # PACKAGE
    if [[ $1 == python3-venv ]]; then
        python3 -c 'import ensurepip, tomllib, venv' 2>/dev/null
    elif [[ -v PROGRAM_OF[$1] ]]; then
        command -v "${PROGRAM_OF[$1]}" >/dev/null
    else
        [[ $(dpkg-query --show --showformat='${db:Status-Status}' "$1" 2>/dev/null) == installed ]]
    fi
}

install_packages() { # PACKAGE...
    local package missing=()
    for package; do is_installed "$package" || missing+=("$package"); done
    ((${#missing[@]})) || return 0
    command -v apt-get >/dev/null || fail "not a Debian machine; install what these packages hold: ${missing[*]}"
    echo "installing ${missing[*]}"
    # A broken third-party source is not fatal; the installation below fails if a package is unavailable.
    apt-get -q -q update || echo "some package lists could not be updated"
    DEBIAN_FRONTEND=noninteractive apt-get -q -q -y install --no-install-recommends "${missing[@]}" </dev/null
}

# Whether the user postgres, as whom the tests run it, can run PostgreSQL 18 from this directory.
runs_postgres_18() { # DIRECTORY
    # shellcheck disable=SC2016 # The inner shell expands it.
    [[ $(setpriv --reuid=postgres --regid=postgres --clear-groups sh -c '"$0" --version' "$1/postgres" 2>/dev/null) == *') 18'* ]]
}

# Debian 12 has no PostgreSQL 18, so it comes from conda-forge. The user postgres cannot enter a private home directory.
postgres_18_directory() {
    local target
    target=$(realpath "$CARGO_TARGET_DIR")
    if [[ -x /usr/lib/postgresql/18/bin/initdb ]]; then
        echo /usr/lib/postgresql/18/bin
    elif setpriv --reuid=postgres --regid=postgres --clear-groups test -x "$target"; then
        echo "$target/postgresql-18/bin"
    else
        echo /var/cache/quorumkv/postgresql-18/bin
    fi
}

install_postgres_18() {
    runs_postgres_18 "$KV_TEST_POSTGRES_18" && { echo "it is in $KV_TEST_POSTGRES_18"; return; }
    local advice="name the directory of its programs in KV_TEST_POSTGRES_18"
    [[ $KV_TEST_POSTGRES_18 == "$(postgres_18_directory)" ]] || fail "the user postgres cannot run PostgreSQL 18 from $KV_TEST_POSTGRES_18"
    command -v micromamba >/dev/null || fail "PostgreSQL 18 is missing: install micromamba or Debian's postgresql-18, or $advice"
    (umask 022 && micromamba create -q -y -p "${KV_TEST_POSTGRES_18%/bin}" -c conda-forge postgresql=18 </dev/null) ||
        fail "cannot install PostgreSQL 18 from conda-forge; $advice"
    runs_postgres_18 "$KV_TEST_POSTGRES_18" || fail "the user postgres cannot run PostgreSQL 18 from $KV_TEST_POSTGRES_18"
}

install_kubernetes() {
    local advice="name the directory of kube-apiserver, kube-controller-manager and kube-scheduler 1.34 in KV_TEST_KUBERNETES"
    [[ $("$KV_TEST_KUBERNETES/kube-apiserver" --version 2>/dev/null) == *v1.34* ]] && { echo "it is in $KV_TEST_KUBERNETES"; return; }
    [[ $KV_TEST_KUBERNETES == "$(kubernetes_directory)" ]] || fail "$KV_TEST_KUBERNETES has no kube-apiserver 1.34"
    command -v micromamba >/dev/null || fail "Kubernetes is missing: install micromamba, or $advice"
    micromamba create -q -y -p "${KV_TEST_KUBERNETES%/bin}" -c conda-forge kubernetes-server=1.34.3 </dev/null ||
        fail "cannot install Kubernetes from conda-forge; $advice"
}

kubernetes_directory() { echo "$(realpath "$CARGO_TARGET_DIR")/kubernetes-1.34/bin"; }

install_helm() {
    local advice="name the directory of helm 4 in KV_TEST_HELM"
    [[ $("$KV_TEST_HELM/helm" version --short 2>/dev/null) == v4.* ]] && { echo "it is in $KV_TEST_HELM"; return; }
    [[ $KV_TEST_HELM == "$(helm_directory)" ]] || fail "$KV_TEST_HELM has no helm 4"
    command -v micromamba >/dev/null || fail "Helm is missing: install micromamba, or $advice"
    micromamba create -q -y -p "${KV_TEST_HELM%/bin}" -c conda-forge kubernetes-helm=4.2.0 </dev/null ||
        fail "cannot install Helm from conda-forge; $advice"
}

helm_directory() { echo "$(realpath "$CARGO_TARGET_DIR")/helm-4/bin"; }

# It comes before any etcd of the machine, which on Debian 12 is 3.4.
use_etcd() {
    local directory
    directory=$(scripts/debian-etcd programs)
    export PATH=$directory:$PATH
    echo "$(etcd --version | sed -n 1p), from $directory"
}

# A daemon that this starts is a job of the calling script, and ends with it.
start_docker() {
    local log=$CARGO_TARGET_DIR/dockerd.log tries=0 pid
    docker version >/dev/null 2>&1 && return
    dockerd >"$log" 2>&1 </dev/null &
    pid=$!
    until docker version >/dev/null 2>&1; do
        if ! kill -0 "$pid" 2>/dev/null || ((++tries > 300)); then
            tail -n 20 "$log" >&2
            fail "dockerd did not start"
        fi
        sleep 0.2
    done
    echo "started Docker $(docker version --format '{{.Server.Version}}')"
}

install_nextest() {
    has_nextest && return
    command -v micromamba >/dev/null || fail "cargo-nextest is missing: install micromamba, or run 'cargo install --locked cargo-nextest'"
    micromamba create -q -y -p "$CARGO_TARGET_DIR/nextest" -c conda-forge cargo-nextest=0.9.132 </dev/null
    hash -r
}

# Whether cargo-nextest is installed, and new enough for .config/nextest.toml.
has_nextest() { cargo-nextest nextest show-config version >/dev/null 2>&1; }
export PATH=$CARGO_TARGET_DIR/nextest/bin:$PATH

# A need is a Debian package, or one of the names below.
prepare_machine() { # NEED...
    local need packages=() others=()
    [[ $EUID -eq 0 ]] || fail "run this as root: its tests mount disks and cut networks. 'scripts/test --rust' needs no root"
    for need; do
        case $need in
            nextest | etcd | kubernetes | helm | package-lists) others+=("$need") ;;
            postgresql-18) others+=("$need") packages+=(postgresql-15) ;;
            docker) others+=("$need") packages+=(docker.io) ;;
            zookeeper) others+=(docker "$need") packages+=(docker.io openjdk-17-jdk-headless libzookeeper-java) ;;
            *) packages+=("$need") ;;
        esac
    done
    section "Debian packages" install_packages "${packages[@]}"
    for need in "${others[@]}"; do
        case $need in
            nextest) install_nextest ;;
            docker) start_docker ;;
            etcd) use_etcd ;;
            zookeeper) section "ZooKeeper image" tests/zookeeper-image/build ;;
            package-lists) compgen -G '/var/lib/apt/lists/*_Packages*' >/dev/null || apt-get -q -q update ;;
            postgresql-18)
                export KV_TEST_POSTGRES_18=${KV_TEST_POSTGRES_18:-$(postgres_18_directory)}
                section "PostgreSQL 18" install_postgres_18 ;;
            kubernetes)
                export KV_TEST_KUBERNETES=${KV_TEST_KUBERNETES:-$(kubernetes_directory)}
                section "Kubernetes 1.34" install_kubernetes ;;
            helm)
                export KV_TEST_HELM=${KV_TEST_HELM:-$(helm_directory)}
                section "Helm 4" install_helm ;;
        esac
    done
}
