#!/usr/bin/env bash
# quick_starts.sh BIN_DIR: the installed manual's links, and the quick start of each program as it gives it.
manual=$(realpath "$1/../share/doc/quorumkv")
PATH=$(realpath "$1"):$PATH
# shellcheck source=tests/external/tests/installation/common.sh
source "$(dirname "$0")/common.sh"

grep -roE --include='*.md' '\]\([^)#]+' "$manual" >links
while IFS=: read -r page link; do
    [[ $link == *:* || -e ${page%/*}/${link:2} ]] || fail "$page links to the missing ${link:2}"
done <links

start kvd kvd dev
expect Ctrl-C cat kvd.log
expect '' kvctl put greeting hello
expect hello kvctl get greeting
stop

start keeperd keeperd --data-dir keeper
expect 'Mode: standalone' four_letter_word srvr
stop

start brokerd brokerd dev
expect 'brokers are running' cat brokerd.log
brokerd demo --minute 1ms >demo.log 2>&1
expect 'brokerd_records 12' curl -sSf --noproxy '*' http://localhost:8081/metrics
stop

start sequeld sequeld dev
expect Ctrl-C cat sequeld.log
# It prints the commands to paste: a table and a row on the first server, and a query on the last.
mapfile -t commands < <(grep '^  psql ' sequeld.log)
bash -c "${commands[0]} && ${commands[1]}" >psql.log 2>&1
expect Ada bash -c "${commands[2]}"
stop
