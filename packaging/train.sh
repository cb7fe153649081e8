#!/bin/sh
# Runs a program through typical work in the current folder, for a profile-guided build. The compiler optimizes what
# never runs here for size, so a new hot path belongs here. Amounts are fixed, not durations, so that
# their weights are the same on every machine. A wrong count fails the script.
set -eu
program=$1 address=127.0.0.1:$2 percent=$3

# Settings of the caller could name a real service or its data.
for name in $(env | sed -n 's/^\(HEADCOUNT_[A-Z0-9_]*\)=.*/\1/p'); do unset "$name"; done
export HEADCOUNT_URL=http://$address

# Outside loopback, every request has a key.
HEADCOUNT_KEY=$("$program" key add training --scope admin --data-dir data)
export HEADCOUNT_KEY

# With little memory, these amounts are flushed and compacted.
"$program" serve --listen "$address" --data-dir data --memory-mb 32 --log warn >/dev/null &
server=$!
trap 'kill $server' EXIT
for _ in $(seq 300); do "$program" health --ready >/dev/null 2>&1 && break; sleep 0.1; done

bench() {
    requests=$(($1 * percent / 100))
    shift
    "$program" bench --warmup-s 0 --requests $requests "$@" >/dev/null
}
bulk() { bench "$@" --connections 16 --items-per-request 1000; }

bench 10000 --connections 1
bench 300000 --prefix items
bench 50000 --work events
bulk 2000
bulk 1000 --tenants 1 --duplicates 0.3
bulk 500 --tenants $((1000 * percent)) --zipf 1.1 --duplicates 0.1
bulk 500 --work events
bulk 1000 --work events --tenants 1 --duplicates 0.5 --prefix events
bench 200000 --work counts --prefix items
bench 1000 --work listings --prefix items
for measure in distinct new; do
    "$program" usage events-t0 --from 2025-05-01 --to 2025-05-02 --step hour --measure $measure >/dev/null
done

rows() { awk -v row="$1" -v n=$((3000 * percent)) 'BEGIN { for (i = 0; i < n; i++) printf row "\n", i, i * 7 % 1000 }'; }
{ echo id,tenant; rows 'order-%d,tenant-%d'; } | gzip >items.csv.gz
rows '{"id":"user-%d","tenant":"tenant-%d"}' >items.ndjson
for file in items.csv.gz items.ndjson; do "$program" load $file >/dev/null; done
{ echo id,tenant,at; rows 'user-%d,tenant-%d,2025-05-01 09:30:00'; } >events.csv
"$program" load events.csv --time-column at --tz Europe/Berlin >/dev/null
"$program" usage --from 2025-05-01 --to 2025-06-01 --format csv >/dev/null
"$program" export >/dev/null

# A process writes its profile when it ends in order.
trap - EXIT
kill $server
wait $server
