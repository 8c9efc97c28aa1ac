"""The request types of 0.3.0 take the one path for past data, and get the answers that their clients expect."""

import json
import uuid
from dataclasses import replace

import pytest

from relay.errors import PeerError
from relay.manager.engine.evidence import JobEvidence
from relay.manager.engine.model import JobKind
from relay.manager.engine.requests import RequestRules, new_history_job, read_request
from relay.manager.fetches.engine.outcomes import build_outcome
from relay.manager.job_codec import decode_job, decode_request, encode_job, encode_request
from relay.model.ranges import Range
from relay.protocol.released import upgrade_work_request
from relay.protocol.v1.request_pb2 import HistoryReadyNotification, SubmitHistoricalRequest
from relay.protocol.v1.work_pb2 import DataRequest

START = 1_700_000_000 * 10**9
END = START + 86_400 * 10**9
RELEASED = [("TRADES", "PAST", "tick"), ("TRADES_COST", "PAST_COST", "tick"), ("FUNDING", "PAST", "funding")]


def submitted(request_type, kind=""):
    fields = {"ticker": "A/B:B.X", "start_time": START, "end_time": END, "type": request_type, "kind": kind}
    request = read_request(SubmitHistoricalRequest(request_id=str(uuid.uuid4()), **fields), job_id="j", now_ns=END)
    return request, new_history_job(request, rules=RequestRules(), now_ns=END)


def answer(request, job, evidence):
    return HistoryReadyNotification.FromString(build_outcome(job, request, evidence, now_ns=END).notification)


@pytest.mark.parametrize(("old", "new", "kind"), RELEASED)
def test_a_released_type_is_the_same_job_on_the_wire_and_on_disk(old, new, kind):
    request, job = submitted(old)
    assert job == submitted(new, kind)[1]
    assert (job.kind, job.data_kind) == (JobKind[new], kind)
    work = upgrade_work_request(DataRequest(type=old, ticker="A/B.X"))
    assert work == DataRequest(type=new, ticker="A/B.X", historical={"kind": kind})

    def as_format_5(text):
        values = {name: one for name, one in json.loads(text).items() if name not in ("data_kind", "released_type")}
        return json.dumps(values | {"kind": old.lower()})

    assert decode_job(as_format_5(encode_job(job))) == decode_job(encode_job(job)) == job
    assert decode_request(as_format_5(encode_request(request))) == decode_request(encode_request(request)) == request


def test_two_kinds_of_one_range_are_two_jobs_and_an_unknown_kind_is_refused():
    assert submitted("PAST", "mark")[1].deduplication_key != submitted("PAST", "index")[1].deduplication_key
    with pytest.raises(PeerError, match=r"expected the kind tick \(trades\) or"):
        submitted("PAST", "marks")


@pytest.mark.parametrize(("request_type", "message"), [("PAST_COST", ""), ("TRADES_COST", "5 trades")])
def test_the_cost_has_a_field_and_only_a_released_client_gets_it_as_the_error_message(request_type, message):
    request, job = submitted(request_type, "tick")
    found = answer(request, replace(job, error_message="5 trades"), JobEvidence("j", 1, (), bars=5))
    assert (found.row_count, found.cost, found.error_code, found.error_message) == (5, "5 trades", "", message)


def test_the_cost_counts_the_archive_files():
    assert answer(*submitted("PAST_COST", "book"), JobEvidence("j", 1, (), file_count=2)).file_count == 2


def test_missing_funding_is_no_failure_for_a_released_client():
    evidence = JobEvidence("j", 1, (Range(START, END - 5),), bars=3)
    old = answer(*submitted("FUNDING"), evidence)
    new = answer(*submitted("PAST", "funding"), evidence)
    assert (old.status, old.row_count, old.error_code, old.error_message) == (old.OK, 3, "", "")
    assert (new.status, new.error_code, new.missing[0].start, new.table) == (new.PARTIAL, "NO_DATA", END - 5, "funding")
