#!/bin/sh
# Installs the runtimes of these tests into DIR. It needs npm, and micromamba, mamba or conda.
# With --check, it only tests whether DIR has the pinned versions.
set -eu
# The oldest supported release, the first with undici 7, and the newest. The client's README lists them.
NODES='18.18.2 24.16.0 26.10.0'

dir=${1:?usage: clients/runtimes/install.sh DIR [--check]}
here=$(cd "$(dirname "$0")" && pwd)
pins() { echo "$NODES" | cat - "$here/package-lock.json"; }
if [ "${2-}" = --check ]; then
    pins | cmp -s - "$dir/installed"
    exit
fi

conda=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo 'install micromamba, mamba or conda first' >&2
    exit 1
}
mkdir -p "$dir"
cd "$dir"
rm -f installed
for version in $NODES; do
    prefix=$PWD/node-${version%%.*}
    rm -rf "$prefix"
    "$conda" create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "nodejs=$version"
done
cp "$here/package.json" "$here/package-lock.json" .
npm ci --ignore-scripts --no-audit --no-fund
pins >installed
