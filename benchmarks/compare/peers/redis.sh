#!/bin/sh
# Counts in a Redis of its own, in the current folder, and prints one JSON object.
# Set by the caller: CONTENDER, PEERS (this folder), BENCH (headcount-bench), PORT, CONNECTIONS,
# ITEMS (in a request), TENANTS, DURATION_S.
set -eu
fsync=always
[ "$CONTENDER" != redis-everysec ] || fsync=everysec
# Without snapshots, and without a rewrite of the append-only file during a run.
redis-server --bind 127.0.0.1 --port "$PORT" --save "" --appendonly yes --appendfsync $fsync \
    --auto-aof-rewrite-percentage 0 > redis.log &
server=$!
trap 'kill $server; wait $server' EXIT
cli() { redis-cli -e -p "$PORT" "$@"; }
until cli ping > ping.log 2>&1; do kill -0 $server; sleep 0.05; done

load() {
    "$BENCH" redis --port "$PORT" --connections "$CONNECTIONS" --items-per-request "$ITEMS" \
        --tenants "$TENANTS" --duration-s "$DURATION_S" "$@"
}
# Prints the rate, then the mean, least, 50th, 95th, 99th percentile and greatest latency in ms.
benchmark() {
    redis-benchmark -p "$PORT" -r 2000000000 -c "$CONNECTIONS" -n "$1" --csv \
        evalsha "$script" 0 __rand_int__ | tail -n 1 | tr -d '"' | cut -d , -f 2-
}
case $CONTENDER in
redis-plain) load ;;
redis-benchmark)
    script=$(cli script load "$(cat "$PEERS/redis-one.lua")")
    # The first run tells how many requests fill the time.
    requests=$(benchmark 20000 | awk -F , -v s="$DURATION_S" '{ printf "%d", $1 * s + 1 }')
    result=$(benchmark "$requests")
    wrong=$(cli eval "$(cat "$PEERS/redis-check.lua")" 0)
    [ "$wrong" = 0 ] || { echo "the counts of $wrong tenants are wrong" >&2; exit 1; }
    echo "$result" | awk -F , -v n="$requests" '{
        printf "{\"version\": 1, \"requests\": %d, \"items\": %d, \"seconds\": %f, ", n, n, n / $1
        printf "\"requests_per_s\": %f, \"items_per_s\": %f, \"checked\": true, ", $1, $1
        printf "\"latency_us\": {\"mean\": %d, \"p50\": %d, \"p99\": %d, \"max\": %d}}\n",
            $2 * 1000, $4 * 1000, $6 * 1000, $7 * 1000
    }' ;;
*) load --script "$(cli script load "$(cat "$PEERS/redis.lua")")" ;;
esac
