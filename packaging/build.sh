#!/bin/sh
# Packages the program $1 of version $2, and the clients, for `cargo xtask dist`. $TARGET/packages is replaced only once
# all of them are built. $3 is set for a trial, whose packages stay where they were built.
set -eu
umask 022

program=$1 version=$2 trial=${3-} checkout=$PWD
stage=$TARGET/xtask/dist
out=$stage/out
if [ "$("$program" --version)" != "headcount $version" ]; then
    echo "$program is not headcount $version; build it from this checkout" >&2
    exit 1
fi

rm -rf "$stage"
mkdir -p "$out"
cp -R packaging/. LICENSE-* THIRD-PARTY-NOTICES.txt rust-toolchain.toml "$stage"
sed "s/^version = .*/version = \"$version\"/" packaging/Cargo.toml >"$stage/Cargo.toml"
units='headcount.service headcount-backup.service headcount-backup.timer headcount-follow.service'
for unit in $units; do sed 's|/usr/local/bin/|/usr/bin/|' "deploy/$unit" >"$stage/debian/$unit"; done
clients/build.sh "$out"
cargo package --locked --allow-dirty --no-verify --target-dir "$stage/target" \
    --package headcount-client --package headcount-model --package headcount-net
cp "$stage"/target/package/*.crate "$out"

# The layout of a prefix such as /usr/local.
mkdir -p "$stage/tree/bin" "$stage/tree/share"
cd "$stage/tree/share"
strip -o ../bin/headcount "$program"
chmod 755 ../bin/headcount
mkdir -p bash-completion/completions fish/vendor_completions.d zsh/site-functions doc/headcount
../bin/headcount completions bash >bash-completion/completions/headcount
../bin/headcount completions fish >fish/vendor_completions.d/headcount.fish
../bin/headcount completions zsh >zsh/site-functions/_headcount
../bin/headcount man man/man1
for file in README.md CHANGELOG.md LICENSE-APACHE LICENSE-MIT THIRD-PARTY-NOTICES.txt; do
    cp "$checkout/$file" doc/headcount
done
for unit in $units; do cp "$checkout/deploy/$unit" doc/headcount; done

cd "$stage"
export CARGO_TARGET_DIR="$stage/target"
mkdir -p wheel/scripts
cp tree/bin/headcount wheel/scripts
if [ "$(uname -s)" = Linux ]; then
    # Maturin would tag the wheel by what the launcher needs, and the program may need a newer C library.
    glibc=$(objdump -p tree/bin/headcount | sed -n 's/.* GLIBC_2\.\([0-9]*\).*/\1/p' | sort -n | tail -n 1)
    maturin build --release --out "$out" ${glibc:+--compatibility "manylinux_2_$glibc"}
    # The default compression takes most of a minute for the unoptimized program of the tests.
    cargo deb --no-build --no-strip ${trial:+--fast} --output "$out/"
    set -- --owner 0 --group 0
else
    maturin build --release --out "$out"
    set -- --uid 0 --gid 0
fi

name=headcount-$version-$(rustc --print host-tuple)
mv tree "$name"
# Only files: an entry of a directory would change the mode of the prefix's own.
find "$name" -type f | sort | COPYFILE_DISABLE=1 tar -czf "$out/$name.tar.gz" --numeric-owner "$@" -T -

cd "$out"
if command -v sha256sum >/dev/null; then sha256sum -- *; else shasum -a 256 -- *; fi >../SHA256SUMS
mv ../SHA256SUMS .
[ -z "$trial" ] || exit 0
cd "$TARGET"
rm -rf packages
mv "$out" packages
echo "$TARGET/packages:"
ls -1 packages
