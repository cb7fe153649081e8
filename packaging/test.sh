#!/bin/sh
# Installs each package of the folder $1 as docs/operating/production.md says: outside the checkout, with no Rust on the path.
# Each of the three with the program must install and answer the README's curls within a minute.
set -eu

checkout=$(cd "$(dirname "$0")/.." && pwd)
# Pip makes a partial clone of the checkout. From a shallow one, git would start processes without end.
if [ "$(git -C "$checkout" rev-parse --is-shallow-repository)" != false ]; then
    echo "$checkout is not a clone with its whole history; run git fetch --unshallow" >&2
    exit 1
fi
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 1' INT TERM
cp "$1"/* "$checkout/packaging/answers.sh" "$checkout/packaging/test-deb.sh" "$scratch"
cd "$scratch"
sha256sum --check --strict SHA256SUMS
grep -m 3 -A 1 '^curl ' "$checkout/README.md" >curls
export CURLS=curls
for name in $(env | sed -n 's/^\(HEADCOUNT_[A-Z0-9_]*\)=.*/\1/p'); do unset "$name"; done

# Links to all programs but Rust's, which may share a directory with others.
python3 -m venv venv
venv/bin/python - <<'END'
import os
from pathlib import Path

os.mkdir("path")
for folder in os.get_exec_path():
    for program in Path(folder).absolute().glob("*"):
        link = Path("path", program.name)
        if not program.name.startswith(("cargo", "rust", "headcount")) and not link.is_symlink():
            link.symlink_to(program)
END
PATH=$scratch/venv/bin:$scratch/path

within_a_minute() {
    begun=$(date +%s)
    timeout 60 sh -euc "$2"
    echo "$1: installed and answered in $(($(date +%s) - begun)) s"
}

# Checks that the folder $1 has our licences, and the further files that are named.
has_licences() {
    folder=$1
    shift
    for file in LICENSE-APACHE LICENSE-MIT "$@"; do cmp "$checkout/$file" "$folder/$file"; done
}

within_a_minute archive 'mkdir prefix
    tar -xzf headcount-*-*.tar.gz -C prefix --strip-components 1
    sh answers.sh prefix/bin/headcount serve --data-dir archive-data'
has_licences prefix/share/doc/headcount THIRD-PARTY-NOTICES.txt
test -s prefix/share/man/man1/headcount.1
test -s prefix/share/bash-completion/completions/headcount
test "$(objdump -t prefix/bin/headcount | grep -cx 'no symbols')" = 1
sha256sum <prefix/bin/headcount >headcount.sum

within_a_minute wheel 'pip install --quiet --no-index headcount_server-*.whl
    sh answers.sh headcount-server serve --data-dir wheel-data'
cmp prefix/bin/headcount venv/bin/headcount
has_licences venv/lib/python*/site-packages/headcount_server-*.dist-info/licenses THIRD-PARTY-NOTICES.txt

within_a_minute deb "$(test "$(id -u)" = 0 || echo sudo) sh test-deb.sh"
dpkg-deb --extract ./*.deb deb
has_licences deb/usr/share/doc/headcount THIRD-PARTY-NOTICES.txt

for crate in *.crate; do
    tar -xzf "$crate"
    has_licences "${crate%.crate}"
done

headcount serve --listen 127.0.0.1:0 --log warn >service &
service=$!
trap 'kill "$service" && wait || :; rm -rf "$scratch"' EXIT
timeout 60 sh -c 'until test -s service; do sleep 0.1; done'
url=$(grep -o 'http://127.0.0.1:[0-9]*' service | sed 1q)
has_one_item() { test "$(headcount count --url "$url" "$1" | cut -f 2)" = 1; }

# Installs $2, and runs the README's example with the tenant $1.
python_client() {
    pip install --quiet --disable-pip-version-check "$2"
    sed -n '/^```python/,/^```/p' "$checkout/README.md" |
        sed "/^\`/d; s|http://localhost:3000|$url|; s/asd/$1/" | python
    has_one_item "$1"
    has_licences venv/lib/python*/site-packages/headcount-*.dist-info/licenses
    pip uninstall --quiet --yes headcount
    echo "Python client from $1: counted"
}
python_client wheel ./headcount-*.whl
python_client sdist "./$(headcount --version | tr ' ' -).tar.gz"
python_client git "git+file://$checkout#subdirectory=clients/python"

echo '{}' >package.json
npm install --offline --no-audit --no-fund ./headcount-*.tgz
test -s node_modules/headcount/dist/index.d.ts
has_licences node_modules/headcount
node --input-type=module <<END
import { Client } from "headcount";
const client = new Client("$url");
await client.add("npm", "user-5");
await client.close();
END
has_one_item npm
echo "TypeScript client: counted"
