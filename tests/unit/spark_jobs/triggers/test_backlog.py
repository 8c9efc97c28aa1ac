from collections import Counter
from dataclasses import dataclass

from spark_jobs.triggers.engine.backlog import Backlog


@dataclass
class Buffer:
    buffered: int

    def evict_half(self, _out):
        self.buffered //= 2


def test_an_overflow_halves_each_large_buffer_once_and_spares_the_small():
    counts = Counter()
    backlog = Backlog(100, "overflow", counts)
    buffers = {"first": Buffer(48), "small": Buffer(4), "growing": Buffer(48)}
    for name, buffer in buffers.items():
        backlog.add(name, buffer)
    buffers["growing"].buffered = 80
    backlog.update_size("growing", [])
    assert [buffer.buffered for buffer in buffers.values()] == [24, 4, 40]
    assert (backlog.buffered, counts) == (68, {"overflow": 2})
