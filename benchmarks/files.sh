#!/usr/bin/env bash
# Times `headcount load` or `headcount export` against a fresh service in the current folder, and prints one JSON object.
# Set by the caller: PROGRAM, PORT and CONTENDER (csv, csv.gz, ndjson or export). Needs GNU time and gzip.
set -euo pipefail
trap 'jobs -p | xargs -r kill; wait' EXIT
export HEADCOUNT_LISTEN=127.0.0.1:$PORT HEADCOUNT_URL=http://127.0.0.1:$PORT

items=10000000 tenants=10000 file=items.$CONTENDER
[ "$CONTENDER" != export ] || items=1000000 tenants=1000000 file=items.csv

rows() {
    awk -v format="$1" -v count=$items -v tenants=$tenants \
        'BEGIN { for (i = 0; i < count; i++) printf format "\n", i, (i * 7919) % tenants }'
}
csv() { echo id,tenant; rows 'order-%d,tenant-%d'; }
measure() { env time --output time --format '%e %M' "$PROGRAM" "$@" >out; }

case $file in
*.csv) csv ;;
*.gz) csv | gzip --fast ;;
*.ndjson) rows '{"id":"order-%d","tenant":"tenant-%d"}' ;;
esac >"$file"
sync

"$PROGRAM" serve --data-dir data >log 2>&1 &
for _ in $(seq 100); do "$PROGRAM" health --ready >/dev/null 2>&1 && break || sleep 0.1; done
measure load "$file"
[ "$CONTENDER" != export ] || measure export
test "$("$PROGRAM" export | awk -F, '{ sum += $2 } END { print sum }')" = $items
awk '{ printf "{\"command_seconds\": %s, \"rss_max_bytes\": %d}\n", $1, $2 * 1024 }' time
