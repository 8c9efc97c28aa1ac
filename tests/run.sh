#!/bin/sh
# All tests in four runs side by side: much of the time they wait for brokers and sessions to start. Paths in the arguments: one run.
set -u
pytest=$1
shift
case "$*" in
*tests/*) exec "$pytest" "$@" ;;
esac
said=$(mktemp -d)
trap 'rm -rf "$said"' EXIT
# What a shell starts in the background ignores Ctrl-C, and so would all that it starts. A session of its own: told by the
# terminal and by this script, a lane would hear it twice, and the second one cuts short how it ends its brokers.
lane() { exec env --default-signal=INT setsid "$pytest" "$@"; }
# Grouped so that the lanes end at about the same time, and few of them start a Spark or a Kafka.
# The lists are split into words on purpose.
libraries="tests/integration/relay_accel tests/integration/relay_client"
with_spark="tests/conformance tests/integration/spark_jobs"
ignored=$(printf ' --ignore=%s' $libraries $with_spark)
(lane "$@" tests/unit tests/tidy tests/security $libraries >"$said/pure" 2>&1) &
lanes=$!
(lane "$@" tests/simulation $with_spark >"$said/spark" 2>&1) &
lanes="$lanes $!"
(lane "$@" tests/integration $ignored tests/released >"$said/parts" 2>&1) &
lanes="$lanes $!"
trap 'kill -INT $lanes 2>/dev/null; wait $lanes; exit 130' HUP INT TERM
failed=0
env --default-signal=INT "$pytest" "$@" tests/e2e || failed=1
for pid in $lanes; do
    wait "$pid" || failed=1
done
cat "$said"/*
exit "$failed"
