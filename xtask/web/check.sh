#!/bin/sh
# Checks the dashboard's modules and the TypeScript client with eslint and tsc. Run it in the root of the checkout, with
# the directory in which the packages are installed. It checks a copy there, so that the checkout needs no node_modules.
set -eu
tools=$1
rm -rf "$tools/assets" "$tools/client"
mkdir "$tools/assets" "$tools/client"
cp -R clients/typescript/src clients/typescript/*.json clients/tests/*.mjs "$tools/client"
cp crates/http/assets/*.js crates/http/assets/*.d.ts "$tools/assets"
cp xtask/web/eslint.config.js xtask/web/tsconfig.json "$tools"
cd "$tools"
# These have no types. Add no file to the list.
(cd assets && rm counters.js dom.js main.js overview.js tenants.js)
node_modules/.bin/eslint --max-warnings 0 assets client
node_modules/.bin/tsc
node_modules/.bin/tsc --noEmit --project client
