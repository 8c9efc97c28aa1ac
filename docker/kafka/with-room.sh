#!/bin/bash
# Runs Kafka only while its disk has room: its recovery takes a failed write for a damaged segment, and empties it.
# Usage: with-room.sh FOLDER COMMAND... The limits and the reserve are those of relay/disk/room.py.
# A stop of the container gives the reserve up.
set -u
folder=$1
shift
reserve=$folder/reserve
broker=
is_stopping=

# Succeeds if so many steps are free. A step is 1/64 of the disk, at most 64 MiB.
has_room() {
    read -r free total block free_inodes inodes < <(stat -f -c '%a %b %S %d %c' "$folder")
    step=$((total * block / 64 < 67108864 ? total * block / 64 : 67108864))
    ((free * block >= $1 * step && free_inodes >= $1 * (inodes / 64 < 256 ? inodes / 64 : 256)))
}

stop() {
    is_stopping=yes
    rm -f "$reserve"
    [ -z "$broker" ] || kill -TERM "$broker"
}
trap stop TERM INT

if ! has_room 2; then
    echo "Kafka waits for room: expected $((2 * step)) bytes free in $folder; see docs/operations.md#a-full-disk"
    # Room that has just appeared may be taken again by whatever has filled the disk.
    steady=0
    while ((steady < 10)) && [ -z "$is_stopping" ]; do
        sleep 0.2
        if has_room 2; then steady=$((steady + 1)); else steady=0; fi
    done
fi
[ -z "$is_stopping" ] || exit 0

"$@" &
broker=$!
[ -z "$is_stopping" ] || stop
started=$SECONDS
while kill -0 "$broker" 2>/dev/null; do
    if ! has_room 1; then
        kill -KILL "$broker"
        echo "Kafka was ended, because the disk of $folder is full"
        break
    fi
    if [ -z "$is_stopping" ] && [ ! -s "$reserve" ] && [ -e "$folder/meta.properties" ] && has_room 12; then
        fallocate -l $((4 * step)) "$reserve" || head -c $((4 * step)) /dev/urandom >"$reserve"
    fi
    # Only a start is dangerous. A running broker stops by itself at a failed write.
    if ((SECONDS - started < 120)); then sleep 0.05; else sleep 0.5; fi
done
wait "$broker"
code=$?
[ -z "$is_stopping" ] || rm -f "$reserve"
exit "$code"
