#!/bin/sh
# Creates the keys once and gives each part a volume with its own key only. Arguments go to `relay keys`.
set -eu
relay keys init --if-missing --no-install --host "$PUBLIC_HOST" >&2
commands=$RELAY_KEYS/parts/commands.key
[ -f "$commands" ] || relay keys add root/commands --output "$commands" >&2
for folder in own/*; do
  key=$(basename "$folder").key
  cmp -s "$RELAY_KEYS/parts/$key" "$folder/$key" || install -m 600 "$RELAY_KEYS/parts/$key" "$folder/$key"
done
[ $# -eq 0 ] || exec relay keys "$@"
