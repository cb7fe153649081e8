#!/bin/sh
# Prints the lines of standard input, one test each, that are in the slice of a commit. The slices take the lines in
# turn, so each test is in exactly one slice, and similar tests are spread over all slices.
set -eu

# On two cores, a cluster test adds 10 to 20 s, and the two or three tests that run alone add about a minute each.
SLICE_TESTS_MAX=12

commit=${1-}
if ! printf '%s\n' "$commit" | grep -Eqx '[0-9a-fA-F]{7,}'; then
    echo "\"$commit\" selects no slice: set HEADCOUNT_TEST_SLICE to at least 7 digits of a commit's hash" >&2
    exit 1
fi
digits=$(printf %.7s "$commit")
tests=$(LC_ALL=C sort -u)
: "${tests:?there are no tests to slice}"
total=$(printf '%s\n' "$tests" | wc -l)
slices=$(((total + SLICE_TESTS_MAX - 1) / SLICE_TESTS_MAX))
slice=$((0x$digits % slices))

echo "Slice $((slice + 1)) of $slices, from $total tests. To repeat it:" >&2
echo "HEADCOUNT_TEST_SLICE=$digits cargo xtask test --install --only cluster" >&2
printf '%s\n' "$tests" | awk "(NR - 1) % $slices == $slice"
