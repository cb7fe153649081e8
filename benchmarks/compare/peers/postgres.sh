#!/bin/sh
# Counts in a PostgreSQL of its own, in the current folder, and prints one JSON object.
# Set by the caller: PEERS (this folder), PORT, CONNECTIONS, ITEMS (in a request), TENANTS, DURATION_S.
set -eu
programs=$(ls -d /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
PATH=$programs:$PATH
as_user=
if [ "$(id -u)" = 0 ]; then
    # The server refuses to run as root.
    chown postgres .
    as_user='setpriv --reuid postgres --regid postgres --init-groups'
fi
$as_user initdb --auth=trust --username=postgres --encoding=UTF8 --no-locale --no-instructions \
    -D data > initdb.log
# Durable, with enough room that no checkpoint happens during a run.
cat >> data/postgresql.conf <<END
fsync = on
synchronous_commit = on
full_page_writes = on
shared_buffers = 1GB
wal_buffers = 64MB
max_wal_size = 8GB
checkpoint_timeout = 30min
max_connections = 300
jit = off
listen_addresses = ''
port = $PORT
unix_socket_directories = '$PWD'
END
$as_user postgres -D data 2> postgres.log &
server=$!
trap 'kill -INT $server; wait $server' EXIT
export PGHOST="$PWD" PGPORT="$PORT" PGUSER=postgres PGDATABASE=postgres
until psql --quiet --file "$PEERS/schema.sql" 2> psql.log; do kill -0 $server; sleep 0.05; done

script=batch
[ "$ITEMS" != 1 ] || script=one
load() {
    pgbench --no-vacuum --protocol=prepared --client="$CONNECTIONS" --time="$1" \
        --define=tenants="$TENANTS" --define=items="$ITEMS" --file="$PEERS/$script.sql" "$2" "$3"
}
load 1 --log --log-prefix=warmup > pgbench.log
seconds=$(awk -v s="$DURATION_S" 'BEGIN { printf "%d", s < 1 ? 1 : s + 0.5 }')
load "$seconds" --log --log-prefix=measured > pgbench.log
wrong=$(psql --quiet --tuples-only --no-align --file "$PEERS/check.sql")
[ "$wrong" = 0 ] || { echo "the counts of $wrong tenants are wrong" >&2; exit 1; }
# Without the time to connect.
rate=$(awk '/^tps/ { print $3 }' pgbench.log)
# The third column is the time of a transaction in microseconds.
cut -d ' ' -f 3 measured.* | sort -n | awk -v items="$ITEMS" -v rate="$rate" '
    { us[NR] = $1; sum += $1 }
    function at(share) { return us[int((NR - 1) * share) + 1] }
    END {
        printf "{\"version\": 1, \"requests\": %d, \"items\": %d, ", NR, NR * items
        printf "\"requests_per_s\": %f, \"items_per_s\": %f, ", rate, rate * items
        printf "\"checked\": true, \"latency_us\": {\"mean\": %d, \"p50\": %d, ", sum / NR, at(0.5)
        printf "\"p99\": %d, \"p999\": %d, \"max\": %d}}\n", at(0.99), at(0.999), us[NR]
    }'
