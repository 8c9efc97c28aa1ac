"""Recorded books are sent in the order of their times, however far the replay's clock jumps."""

from types import SimpleNamespace

from ingestors.simulation.books.recorded import RecordedBook
from ingestors.simulation.books.stream import BookStream, advance_together
from relay.protocol.v1.book_pb2 import BookUpdate


def stream_of(name, times_ns):
    rows = [
        BookUpdate(kind=BookUpdate.DELTA if number else BookUpdate.SNAPSHOT, number=number, timestamp=time_ns)
        for number, time_ns in enumerate([0, *times_ns])
    ]
    stream = BookStream(name, SimpleNamespace(book=RecordedBook(rows)))
    stream.join(object(), now_ns=0)
    return stream


def sent(streams):
    times_ns = []
    while steps := [step.time_ns for _, step in advance_together(streams, 10_000)]:
        times_ns += steps
    return times_ns


def test_a_quiet_book_does_not_run_ahead_of_a_busy_one():
    busy = range(2, 2_000, 2)
    quiet = range(1, 2_000, 100)
    assert sent([stream_of("quiet", quiet), stream_of("busy", busy)]) == sorted([*busy, *quiet])


def test_a_book_whose_times_step_back_is_sent_whole():
    times_ns = [5_000, *range(1, 300)]
    assert sent([stream_of("odd", times_ns)]) == times_ns
