#!/usr/bin/env bash
# services.sh ROOT: runs the units' commands with the settings of the package installed in ROOT. First they are as
# packaged, and then as their comments advise for other machines.
root=$(realpath "$1")
PATH=$root/usr/bin:$PATH
# shellcheck source=tests/external/tests/installation/common.sh
source "$(dirname "$0")/common.sh"

readonly servers=(keeperd kvd brokerd sequeld)

# Does systemd's part. The filter edits the settings, and NAME is a new directory in place of /var/lib.
start_services() { # NAME FILTER
    local server unit command
    for server in "${servers[@]}"; do
        unit=$root/usr/lib/systemd/system/$server.service
        mkdir -p "$1/$(sed -n 's/^StateDirectory=//p' "$unit")"
        "$2" <"$root/etc/quorumkv/$server.toml" |
            sed "s|/var/lib|$work/$1|; s|/run/credentials/$server.service|$work/certs/host1|" >"$1/$server.toml"
        read -ra command < <(sed -n "s|^ExecStart=/usr/bin/||; T; s|/etc/quorumkv|$1|p" "$unit")
        start "$1-$server" "${command[@]}"
    done
    # The admin ports that docs/operate/alerts.md scrapes.
    for port in 7000 6000 7092 7432; do expect ready curl -sSf --noproxy '*' "http://127.0.0.1:$port/health/ready"; done
}

# Turns on the settings in comments, for a cluster of one machine. A key's last value replaces the earlier one.
follow_comments() {
    sed -E '/^# servers = /s/ server\.2=[^"]*//; s/^# cluster-size = 3/# cluster-size = 1/; s/^# ([a-z-]+ = )/\1/' |
        tac | awk '/^[a-z]/ && !seen[$1]++'
}

start_services plain cat
expect 'Mode: standalone' four_letter_word srvr
expect '' kvctl put greeting hello
expect hello kvctl get greeting
expect leader env KVCTL_ENDPOINTS=127.0.0.1:5000 kvctl status
expect leader brokerd brokers
expect 42 psql -h localhost -p 6432 -c 'SELECT 6 * 7'
stop

# The certificate names the host alone, and neither localhost nor 127.0.0.1.
printf '127.0.0.1 localhost\n127.0.0.2 host1\n' >hosts
mount --bind hosts /etc/hosts
kvctl certs init certs host1 >certs.log 2>&1
start_services secure follow_comments
expect '' kvctl --secure certs/admin -e host1:5000 put greeting hello
expect https://host1:2379 curl -sSf --noproxy '*' --cacert certs/ca.pem --cert certs/admin/cert.pem --key certs/admin/key.pem \
    -d '{}' https://host1:2379/v3/cluster/member/list
expect leader brokerd brokers --secure certs/admin --broker host1:9092
expect 42 psql -c 'SELECT 6 * 7' \
    'host=host1 port=6432 user=admin sslmode=verify-full sslrootcert=certs/ca.pem sslcert=certs/admin/cert.pem sslkey=certs/admin/key.pem'
stop
