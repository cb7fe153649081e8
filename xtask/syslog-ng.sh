#!/bin/sh
# Runs the syslog-ng whose packages are unpacked beside this file.
root=$(dirname "$0")
modules=$(dirname "$(find "$root" -name libhttp.so)")
LD_LIBRARY_PATH=$(dirname "$modules") exec "$root/usr/sbin/syslog-ng" --module-path "$modules" "$@"
