"""Long runs of the network simulation, and proof that it catches faults. `make check` runs the short form."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.seeds import new_seeds

pytestmark = pytest.mark.skipif(not shutil.which("cargo"), reason="needs cargo")
SOURCE = Path(__file__).resolve().parents[3] / "accelerator"
FAULTS = {
    "a retransmission is held off for 10 ms": ("publication/retransmits", "now + hold_off", "now + 10 * MILLISECOND"),
    "NAKs ignore the round trip": ("subscription/congestion", "* 3 / 2", "* 0"),
    "status messages are not repeated": ("subscription/feedback", "(interval < INTERVAL)", "false"),
    "an overrun is silent": (
        "subscription/image",
        "self.skipped_from.get_or_insert((self.consumed, Cause::Missed));",
        "",
    ),
    "a gap is requested for ever": ("subscription/gaps", "!(is_outrun || is_overdue || naks_max == 0)", "true"),
    "NAKs count during a partition": ("subscription/gaps", "from(seen_at > gap.requested_at)", "from(gap.naks > 0)"),
    "fragments are joined across a loss": ("subscription/image", "self.assembly.reset();", ""),
    "min follows the fastest receiver": ("publication/receivers", "one.edge).min()", "one.edge).max()"),
    "unsent data can be acknowledged": ("publication/mod", "position > self.sent", "false"),
    "retransmissions are unlimited": ("publication/retransmits", "self.spent += 1;", ""),
    "frames are accepted from any address": ("subscription/mod", "image.source != from", "false"),
    "one stray frame moves the stream": (
        "subscription/image",
        "replace(position).is_none_or",
        "replace(position).is_some_and",
    ),
    "padding counts as an overrun": ("subscription/image", "position.saturating_sub(padding)", "position"),
    "a group sends NAKs at once": ("subscription/image", "self.feedback.nak_delay(position)", "0"),
    "a SafeDealer delivers duplicates": ("nbmq/incoming", "self.delivered.keep_while_resent(key);", ""),
    "a SafeDealer forgets by the clock": (
        "nbmq/incoming",
        "keep_while_resent(key)",
        "keep_until(key, now + options.dedup_ttl())",
    ),
    "a SafeDealer forgets with the session": ("nbmq/delivered", "now + 2 * REPEAT_TIME_MAX", "now"),
    "a new session repeats messages of any age": ("nbmq/outgoing", "chunk.message < self.rewound", "false"),
    "old incomplete messages keep new ones out": ("nbmq/incoming", "self.evict_oldest();", "return Arrival::Full;"),
    "acknowledged frames expire by the clock": ("nbmq/incoming", "partial.round = (is_safe", "partial.round = (false"),
    "untagged receivers count": ("publication/receivers", "if is_tagged {", "if false {"),
    "a stream may stop within a message": ("subscription/image", "is_revoked || self.assembly.is_open", "is_revoked"),
    "a revoked stream looks complete": ("subscription/image", "flags & REVOKED != 0", "false"),
    "a gap is given up while the sender holds it": ("subscription/gaps", "gap.range.start < outrun_before", "true"),
    "the sender runs on while a receiver joins": ("publication/receivers", "held.fold(edge, u64::min)", "edge"),
    "a joiner a window behind is ignored": (
        "publication/receivers",
        "status.position < retained",
        "self.pacing().all(|one| status.edge < one.position)",
    ),
}


@pytest.fixture(scope="module")
def workspace(tmp_path_factory):
    copy = tmp_path_factory.mktemp("faults") / "copy"
    return shutil.copytree(SOURCE, copy, ignore=shutil.ignore_patterns("target", "python", "dist"))


def simulate(workspace, scale=1, first=0):
    command = ["cargo", "test", "--locked", "-p", "relay-accel-net", "--test", "nbmq", "--test", "simulation"]
    environment = os.environ | {"SIM_SCALE": str(scale), "SIM_FIRST": str(first)}
    environment["CARGO_TARGET_DIR"] = str(workspace / "target")
    return subprocess.run(command, cwd=workspace, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.soak
@pytest.mark.parametrize("first", new_seeds(1))
def test_ten_thousand_seeds_pass(workspace, first):
    done = simulate(workspace, scale=10, first=first)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_fault_has_one_place_in_the_source():
    for fault, (module, right, _) in FAULTS.items():
        assert (SOURCE / "net" / "src" / f"{module}.rs").read_text().count(right) == 1, fault


@pytest.mark.soak
@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_that_is_put_into_the_source_is_caught(workspace, fault):
    module, right, wrong = FAULTS[fault]
    file = workspace / "net" / "src" / f"{module}.rs"
    original = file.read_text()
    file.write_text(original.replace(right, wrong))
    try:
        assert "test result: FAILED" in simulate(workspace).stdout
    finally:
        file.write_text(original)
