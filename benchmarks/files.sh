#!/usr/bin/env bash
# Measures `headcount load` and `headcount export` against fresh services; see docs/performance/files.md.
# A second program loads the plain files too, in turns with the first. Needs GNU time, gzip and zstd.
set -euo pipefail
program=$(realpath "${1:?usage: benchmarks/files.sh PROGRAM [OTHER_PROGRAM]}")
other=${2:+$(realpath "$2")}
dir=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$dir"' EXIT
cd "$dir"
export HEADCOUNT_LISTEN=unix:$dir/socket HEADCOUNT_URL=unix:$dir/socket

# rows FORMAT COUNT TENANTS
rows() {
    awk -v format="$1" -v count="$2" -v tenants="$3" \
        'BEGIN { for (i = 0; i < count; i++) printf format "\n", i, (i * 7919) % tenants }'
}

restart() {
    jobs -p | xargs -r kill
    wait
    rm -rf data
    "$program" serve --data-dir data >log 2>&1 &
    for _ in $(seq 100); do "$program" health --ready >/dev/null 2>&1 && break || sleep 0.1; done
}

measure() { env time --format "$1: %e s, %U s user, %M KiB" "${@:2}" >out; }

# load LABEL PROGRAM FILE ITEMS
load() {
    restart
    measure "$1 $3" "$2" load "$3"
    test "$("$program" export | awk -F, '{ sum += $2 } END { print sum }')" = "$4"
}

{ echo id,tenant; rows 'order-%d,tenant-%d' 10000000 10000; } >10m.csv
{ echo id,tenant; rows 'order-%d,tenant-%d' 1000000 1000000; } >1m.csv
rows '{"id":"order-%d","tenant":"tenant-%d"}' 10000000 10000 >10m.ndjson
gzip --keep 10m.csv
zstd --quiet 10m.csv

for _ in 1 2 3; do
    for file in 10m.csv 10m.ndjson; do
        load load "$program" $file 10000000
        [ -z "$other" ] || load other "$other" $file 10000000
    done
    load load "$program" 10m.csv.gz 10000000
    load load "$program" 10m.csv.zst 10000000
    load load "$program" 1m.csv 1000000
    measure "export 1m tenants" "$program" export
done
