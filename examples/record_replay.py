"""Record a ring, then join it late without missing a message: ``python examples/record_replay.py``."""

from __future__ import annotations

from tempfile import TemporaryDirectory

from relay_accel import Ring
from relay_accel.archive import Recording
from relay_accel.log import Log


def main(log: Log) -> None:
    """Start a replay halfway through the stream."""
    ring, recording = Ring.heap(1 << 16), Recording.create(log, "ticks")
    with ring.producer() as producer, ring.consumer() as consumer, recording.record(consumer):
        for number in range(500):
            producer.put(b"tick %d" % number)
        late = recording.replay(follow=True, limit=1000)
        for number in range(500, 1000):
            producer.put(b"tick %d" % number)
        entries = list(late)
    print(f"{len(entries)} messages, from {entries[0].payload!r} to {entries[-1].payload!r}, {late.gaps} gaps")
    print(*recording.catalog(), sep="\n")


if __name__ == "__main__":
    with TemporaryDirectory() as folder, Log(folder) as opened:
        main(opened)
