# Searches all readings and the given folders of books for a name (docs/guides/deleting.md).
# Exits with 0 only if the whole search ran and found nothing.
# Usage: sh gone.sh NAME [FOLDER...]
set -eu
name=$1; shift
text=$(mktemp); trap 'rm "$text"' EXIT
headcount readings --format ndjson > "$text"
for folder; do find "$folder/" -type f -exec gzip -dcf {} + >> "$text"; done
in_json=$(printf %s "$name" | sed 's/[\\"]/\\&/g')
if grep -aiF -e "$name" -e "$in_json" "$text"; then exit 1; fi
echo "$name is gone"
