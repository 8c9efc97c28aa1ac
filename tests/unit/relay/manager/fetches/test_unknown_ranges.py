"""Only time that an attempt has asked the exchange for backs off."""

from dataclasses import replace
from types import SimpleNamespace

from relay.manager.engine.evidence import JobEvidence
from relay.manager.fetches.engine.unknown_ranges import UnknownRanges
from relay.model.ranges import Range
from relay.protocol.codes import ErrorCode

DAY = 86_400 * 10**9


def days(first, end):
    return Range(first * DAY, end * DAY)


def job(fetch):
    flags = {"attempt": 0, "refresh": False, "is_refetch": False}
    return SimpleNamespace(kind=None, ticker="T", period_seconds=86_400, limit=2, fetch=fetch, **flags)


def test_a_limit_from_before_the_listing_says_nothing_of_the_time_up_to_later_stored_bars():
    ending = {"status": "PARTIAL", "error_code": ErrorCode.BEFORE_LISTING, "error_message": "not listed"}
    last = SimpleNamespace(fetched_at_ns=100 * DAY, settling_seconds=0, total_rows=2, **ending)
    evidence = JobEvidence("j", 1, (days(10, 12), days(50, 100)), last)
    unknown = UnknownRanges()
    unknown.note(job(days(0, 100)), evidence, now_ns=0)
    assert unknown.refusal(job(days(20, 100)), replace(evidence, last=None), now_ns=1) is None
    assert unknown.refusal(job(days(0, 12)), replace(evidence, last=None), now_ns=1)[0] == ErrorCode.BEFORE_LISTING
