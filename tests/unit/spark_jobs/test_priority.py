"""Busy jobs lower their own priority, and nobody else's."""

import json
import os
import subprocess
import sys

import pytest

PROGRAM = """
import os, subprocess, sys, threading
from spark_jobs.runtime.priority import give_way

os.nice(int(sys.argv[1]))
thread = threading.Thread(target=threading.Event().wait, daemon=True)
thread.start()
with subprocess.Popen(["cat"], stdin=subprocess.PIPE, process_group=0) as worker:
    give_way()
    print([os.getpriority(os.PRIO_PROCESS, one) for one in (0, thread.native_id, worker.pid)])
"""


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize(("has_session", "increment"), [(True, 0), (True, 9), (False, 0)])
def test_threads_and_workers_give_way_only_in_a_session_of_their_own(has_session, increment):
    own = os.nice(0)
    before = min(own + increment, 19)
    printed = subprocess.check_output([sys.executable, "-c", PROGRAM, str(increment)], start_new_session=has_session)
    assert json.loads(printed.splitlines()[-1]) == [max(before, 5) if has_session else before] * 3
    assert os.nice(0) == own
