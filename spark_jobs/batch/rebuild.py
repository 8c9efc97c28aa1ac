"""``relay job rebuild-bars``: makes bars from stored ticks, compares them with the stored ones, exports or stores."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from itertools import islice
from typing import NamedTuple

from pyspark.sql import DataFrame

from relay.errors import RetryableError, SettingsError
from relay.eventlog import HISTORY_TOPIC, EventLog
from relay.protocol.v1 import market_pb2
from relay.tables.reader import open_tables
from relay.tables.schema import TICK_BARS_TABLE
from spark_jobs.bars.bar_store import stored_bar_offsets
from spark_jobs.bars.messages import message_of_row
from spark_jobs.batch.selection import BarSelection
from spark_jobs.batch.tick_sums import BAR_COLUMNS, bars_from_ticks
from spark_jobs.runtime.checkpoints import lock_checkpoints
from spark_jobs.runtime.output_topic import OutputTopic
from spark_jobs.runtime.settings import JobSettings

__all__ = ["ExclusiveBarPublisher", "acquire_exclusive_publisher", "rebuild_bars"]

_APPEND_BARS = 5_000
_POLL_S = 1.0
_VALUES = ", ".join(BAR_COLUMNS)
_COMPARISON_SQL = f"""
WITH stored AS (
  SELECT ticker, start, max(revision) AS revision,
         max_by(struct({_VALUES}), struct(revision, NOT incomplete, made_at_ns)) AS bar
  FROM {{stored}} GROUP BY ticker, start
)
SELECT r.*, coalesce(s.revision + 1, 0) AS revision,
       coalesce(r.skipped, CASE WHEN s.bar IS NULL THEN 'new'
                                WHEN s.bar = struct({_VALUES}) THEN 'equal' ELSE 'changed' END) AS status
FROM {{rebuilt}} r LEFT JOIN stored s USING (ticker, start)
"""  # noqa: S608 - column names of the schema


class ExclusiveBarPublisher(NamedTuple):
    """The topic through which bars reach the tables, and the offsets that the history job has stored."""

    topic: OutputTopic[market_pb2.OHLC]
    stored_offsets: Callable[[], Mapping[int, int]]

    def wait_stored(self, timeout_s: float) -> bool:
        """Wait until every published bar is stored. Return False after ``timeout_s`` without progress."""
        reached = None
        deadline = 0.0
        while True:
            offsets = self.stored_offsets()
            if next(self.topic.read_back(offsets), None) is None:
                return True
            if offsets != reached:
                reached = offsets
                deadline = time.monotonic() + timeout_s
            if time.monotonic() >= deadline:
                return False
            time.sleep(_POLL_S)


def rebuild_bars(
    selection: BarSelection, *, output: str | None = None, store: OutputTopic[market_pb2.OHLC] | None = None
) -> dict[str, dict[str, int]]:
    """Return, by ticker, how many bars are new, changed or equal, and how many were skipped for which reason.

    Args:
        output: a new folder for the bars, as Parquet files with a column ``status``.
        store: the topic of :func:`acquire_exclusive_publisher`; receives the new and changed bars.
    """
    rebuilt = bars_from_ticks(selection).buckets
    stored = selection.bars(TICK_BARS_TABLE)
    compared = selection.session.sql(_COMPARISON_SQL, rebuilt=rebuilt, stored=stored).persist()
    try:
        counts: dict[str, dict[str, int]] = {}
        for ticker, status, count in sorted(compared.groupBy("ticker", "status").count().collect()):
            counts.setdefault(ticker, {})[status] = count
        if output is not None:
            # Spark's default is the deprecated INT96, which readers interpret as a time without a zone.
            selection.session.conf.set("spark.sql.parquet.outputTimestampType", "TIMESTAMP_MICROS")
            compared.where("skipped IS NULL").select(*BAR_COLUMNS, "status").sort("ticker", "start").write.parquet(
                output
            )
        if store is not None:
            total = sum(of_ticker.get(status, 0) for of_ticker in counts.values() for status in ("new", "changed"))
            _publish(compared.where("status IN ('new', 'changed')"), total, store)
        return counts
    finally:
        compared.unpersist()


@contextmanager
def acquire_exclusive_publisher(settings: JobSettings, log: EventLog) -> Iterator[ExclusiveBarPublisher]:
    """Take the bars job's lock, so that no revision number is given to two different bars.

    Raises:
        SettingsError: the bars job is running.
        RetryableError: the history job has not stored all published bars yet.
    """
    try:
        lock = lock_checkpoints(settings.checkpoint_folder, job="bars")
    except SettingsError as error:
        raise SettingsError(
            f"--store needs the bars job stopped ({str(error).partition(';')[0]}); restart the platform with "
            """RELAY_UP_JOBS='["history", "ticks", "triggers"]', or use --output instead"""
        ) from error
    with closing(lock), closing(open_tables(settings.tables())) as lake:
        topic = settings.topic_prefix + HISTORY_TOPIC
        output = OutputTopic(log, topic, market_pb2.OHLC, what="bars")
        publisher = ExclusiveBarPublisher(output, lambda: stored_bar_offsets(lake, log.identity(topic)))
        if not publisher.wait_stored(0):
            raise RetryableError("the history job has not stored all published bars yet; let it catch up and try again")
        yield publisher


def _publish(bars: DataFrame, count: int, store: OutputTopic[market_pb2.OHLC]) -> None:
    """Send bars through the history topic, so that the tables keep one writer. The driver holds one part at a time."""
    parts = bars.repartitionByRange(count // (10 * _APPEND_BARS) + 1, "start").sortWithinPartitions("start")
    rows = parts.selectExpr("* EXCEPT (start)", "unix_micros(start) AS start").toLocalIterator()
    while messages := [message_of_row(row.asDict()) for row in islice(rows, _APPEND_BARS)]:
        for message in messages:
            message.stamp.published_at = time.time_ns()
        store.append((message.ticker, message) for message in messages)
