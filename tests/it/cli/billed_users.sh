# Compares the closing guide's billed-users.sh with the service, over four months in Berlin. guides.rs runs this file.
#
# Invariant: the list of a row has the users that the service had at the row's closing, whatever changed later.

# Each round corrects, moves, adds and voids readings. Some lack the user or the meter, or lie at a month's boundary.
for round in 1 2 3 4; do
  jq -nc --argjson round $round 'range(60 * $round) | select(. % ($round + 1) != 1) | {
    tenant: (if . % 11 == 0 then "other" else "disputed" end), id: ., revision: $round,
    time: (([1738364400000, 1740783600000, 1743458400000][(. + $round) % 3]) + [-1, 0, 1, 500, 864e5][. % 5]),
    values: (if (. + $round) % 7 == 0 then {gb: 1} else {calls: (. % 2), gb: 1} end),
    dimensions: (if . % 13 == 0 then {} else {user: "\"ü\\ \(. * $round % 47)"} end)}' | headcount load --readings
  headcount void --readings --unchecked disputed $(seq $round 9 100)
  headcount close berlin --tz Europe/Berlin --meter calls:distinct:user --meter gb \
    --from 2025-0$round-01 --to 2025-0$((round + 1))-01
  for month in $(seq $round); do
    headcount readings disputed --meter calls --tz Europe/Berlin --from 2025-0$month-01 --to 2025-0$((month + 1))-01 \
      --consistency strong --format ndjson | jq -s 'map(.dimensions.user // empty) | unique[]' > "live-$round-2025-0$month"
  done
done

round=0 rows=0
for closing in berlin/*Z; do
  round=$((round + 1))
  for from in $(jq -r 'select(.tenant == "disputed" and .meter != "gb") | .from' "$closing/totals.ndjson"); do
    sh billed-users.sh "$closing" disputed calls:distinct:user "$from" > billed
    diff billed "live-$round-${from%-01T*}"
    rows=$((rows + 1))
  done
done
echo "$rows rows agree"

# April needs no entries of January's closing, but does need its own.
rm -f berlin/2025-01-*/entries.ndjson.gz
sh billed-users.sh "$closing/" disputed calls:distinct:user "$from" | diff billed -
rm -f "$closing/entries.ndjson.gz"
sh billed-users.sh "$closing" disputed calls:distinct:user "$from" 2> refusal || grep -o 'were entries deleted' refusal
sh billed-users.sh "$closing" nobody calls:distinct:user "$from" 2> refusal || grep -o 'no such row' refusal
