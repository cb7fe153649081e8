#!/bin/sh
# Builds the Python client's wheel and sdist and the TypeScript client's tarball into OUTDIR. It needs python3 with
# venv, and npm. It works on a copy, so the checkout stays clean.
set -eu
mkdir -p "${1:?usage: clients/build.sh OUTDIR}"
out=$(cd "$1" && pwd)
clients=$(cd "$(dirname "$0")" && pwd)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cp -R "$clients/python" "$clients/typescript" "$scratch"
cd "$scratch"
rm -rf typescript/dist typescript/node_modules

# The tools of `cargo xtask test`, where they are installed, save the downloads.
tools=${TOOLS:-$clients/../target/tools}
python=$tools/clients/bin/python
if [ ! -x "$python" ]; then
    python3 -m venv venv
    python=$scratch/venv/bin/python
    "$python" -m pip install --quiet --constraint "$clients/tests/requirements.txt" build flit_core
fi
[ ! -d "$tools/web/node_modules" ] || ln -s "$tools/web/node_modules" typescript/node_modules

"$python" -m build --no-isolation --outdir "$out" python
cd typescript
[ -d node_modules ] || npm install --include=dev --ignore-scripts --no-audit --no-fund
# The compiler is at hand, so the script need not ask a registry for it.
npm pkg set scripts.prepare='npm run build'
npm pack --ignore-scripts=false --loglevel=warn --pack-destination "$out"
