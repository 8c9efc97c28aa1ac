"""Busy jobs lower their own priority, and nobody else's, and get it back."""

import json
import os
import subprocess
import sys

import pytest

PROGRAM = """
import json, os, subprocess, sys, threading
from spark_jobs.runtime import priority

def values():
    group = priority._AUTOGROUP.read_text() if priority._AUTOGROUP.exists() else ""
    return [*(os.getpriority(os.PRIO_PROCESS, one) for one in (0, thread.native_id, worker.pid)), group]

os.nice(int(sys.argv[1]))
if sys.argv[2] == "unprivileged":
    priority._may_return_to = lambda _: False
thread = threading.Thread(target=threading.Event().wait, daemon=True)
thread.start()
with subprocess.Popen(["cat"], stdin=subprocess.PIPE, process_group=0) as worker:
    before = values()
    may_return = priority._may_return_to(before[0])
    priority.give_way(3600)
    during = values()
    priority.give_way(0)
    while (timer := priority._PRIORITY._timer) is not None:
        timer.join()
    with priority._PRIORITY._lock:
        print(json.dumps([may_return, before, during, values()]))
"""


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize(
    ("has_session", "increment", "user"), [(True, 0, ""), (True, 0, "unprivileged"), (True, 9, ""), (False, 0, "")]
)
def test_threads_and_workers_give_way_only_in_their_own_session_and_only_for_a_time(has_session, increment, user):
    own = os.nice(0)
    command = [sys.executable, "-c", PROGRAM, str(increment), user]
    printed = subprocess.check_output(command, start_new_session=has_session)
    may_return, before, during, after = json.loads(printed.splitlines()[-1])
    assert during[:3] == [max(before[0], 5) if has_session and may_return else before[0]] * 3
    assert after == before
    assert os.nice(0) == own
