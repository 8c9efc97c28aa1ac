"""What ``relay status`` says about a job's failures and about the records that it could not read."""

from __future__ import annotations

import re

from relay.observability import Counters

__all__ = ["is_corrupt_batch_error", "loss_warnings", "root_cause"]

_CHARACTERS_MAX = 400
_CAUSE = re.compile(r"^(?:Caused by)?: (?:\w+\.)*(\w+(?:Exception|Error)\b.*)$", re.MULTILINE)
_DAMAGE = re.compile(r"is corrupt|CorruptRecordException|InvalidRecordException")
_LOSSES = {
    "records.lost_to_retention": (
        "retention removed {} records before they were read; raise topic_retention_hours, or "
        "book_topic_retention_hours for books and quotes"
    ),
    "records.skipped_by_the_log": "{} records were damaged or lost in the log, and were skipped",
    "partitions.emptied": "{} partitions of the log were emptied, and their unread records are lost",
    "tables.rewound": "the log has lost its newest records, and {} tables continue where it ends",
    "holes.open": "{} ranges of trades are missing in the log; they are fetched again while their ticker is live",
}


def root_cause(error: BaseException) -> str:
    """Return an error in one line; of a Java stack trace, the innermost exception."""
    text = str(error).strip()
    causes = _CAUSE.findall(text)
    named = [cause for cause in causes if _DAMAGE.search(cause)][:1] or causes[-1:]
    return str(named[0] if named else text.partition("\n")[0] or type(error).__name__)[:_CHARACTERS_MAX]


def is_corrupt_batch_error(error: BaseException | None) -> bool:
    """Return whether Spark has failed on a batch of the log that fails its checksum."""
    return error is not None and _DAMAGE.search(str(error)) is not None


def loss_warnings(job: str, counters: Counters) -> list[str]:
    """Return one line for each kind of loss that a job has met since the process started."""
    counts = {text: counters.get(f"{job}.{name}") for name, text in _LOSSES.items()}
    return [f"job {job}: {text.format(f'{count:,}')}" for text, count in counts.items() if count]
