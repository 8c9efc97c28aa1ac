"""The topic that a job publishes to. It is read back after a restart, so that nothing is published twice."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from google.protobuf.message import Message

from relay.errors import RetryableError
from relay.eventlog import EventLog, LogRecord
from relay.eventlog.access import append_acknowledged, read_range
from relay.protocol.envelope import EnvelopeError, decode_record, encode_record

__all__ = ["OutputTopic"]


class OutputTopic[M: Message]:
    """Messages of one type in a topic; ``what`` names them in errors."""

    def __init__(self, log: EventLog, topic: str, kind: type[M], *, what: str) -> None:
        self._log = log
        self._topic = topic
        self._kind = kind
        self._what = what
        self._has_failed = False

    def read_back(self, starts: Mapping[int, int]) -> Iterator[tuple[M, LogRecord]]:
        """Yield the messages from the given offsets to the end of the topic."""
        ends = dict(enumerate(self._log.end_offsets(self._topic)))
        for record in read_range(self._log, self._topic, starts=starts, ends=ends):
            try:
                _, message = decode_record(record.value)
            except EnvelopeError:
                continue
            if isinstance(message, self._kind):
                yield message, record

    def append(self, messages: Iterable[tuple[str, M]]) -> None:
        """Append messages under their keys and wait for the acknowledgements.

        Raises:
            RetryableError: this call or an earlier one has failed; only reading back shows what the log holds.
        """
        if self._has_failed:
            raise RetryableError(f"{self._what} were not acknowledged by the log; the job restarts from its last state")
        self._has_failed = True
        records = ((key.encode(), encode_record(message)) for key, message in messages)
        append_acknowledged(self._log, self._topic, records, what=self._what)
        self._has_failed = False
