# Lists the users behind a row of a closing's totals.csv (docs/guides/closing.md). Needs jq and GNU date.
# Usage: sh billed-users.sh CLOSING TENANT METER FROM
set -eu
closing=${1%/} tenant=$2 meter=$3 from=$4
row=$(jq -c --arg tenant "$tenant" --arg meter "$meter" --arg from "$from" \
  'select(.tenant == $tenant and .meter == $meter and .from == $from)' "$closing/totals.ndjson")
[ -n "$row" ] || { echo "$closing/totals.csv has no such row" >&2; exit 1; }
# Entries are in UTC. Without the Z and trailing zeros, times compare as text.
utc() { date -u -d "$(printf %s "$row" | jq -r "$1")" +%FT%T.%N | sed -E 's/\.?0*$//'; }
for dir in "$closing"/../*Z; do
  [ ! -e "$dir/entries.ndjson.gz" ] || gzip -dc "$dir/entries.ndjson.gz"
  [ "${dir##*/}" != "${closing##*/}" ] || break
done | jq -n --argjson row "$row" --arg from "$(utc .from)" --arg to "$(utc .to)" '
  ($row.meter | split(":distinct:")) as [$meter, $dimension]
  | reduce (inputs | select(.tenant == $row.tenant and .values[$meter] and .time[:-1] >= $from and .time[:-1] < $to)
      | [.dimensions[$dimension] // "", .sign]) as [$user, $sign] ({}; setpath([$user]; .[$user] + $sign))
  | [to_entries[] | select(.key != "" and .value > 0) | .key] | sort
  | if length == ($row.period_total | tonumber) then .[]
    else error("found \(length) of \($row.period_total) users: were entries deleted?") end'
