#!/bin/sh
# Runs the service "$@", and compares its answers to the curls in the file $CURLS with the comments below them.
set -eu

if command -v cargo || command -v rustc; then
    echo "Rust is on the path" >&2
    exit 1
fi
: >greeting
HEADCOUNT_LISTEN=127.0.0.1:0 HEADCOUNT_LOG=warn "$@" >greeting &
service=$!
trap 'kill "$service"' EXIT
until url=$(grep -o -m 1 'http://127.0.0.1:[0-9]*' greeting | sed 1q | grep .); do
    kill -0 "$service"
    sleep 0.1
done

without_token() { sed 's/"token":"[^"]*"//'; }
sed -n 's/^# //p' "$CURLS" | without_token >expected
sed -n "/^curl/{s|http://localhost:3000|$url|; s/\$/ -sS --noproxy '*'; echo/; p;}" "$CURLS" | sh -e | without_token >answered
test -s expected
diff expected answered
trap - EXIT
kill "$service"
wait "$service"
