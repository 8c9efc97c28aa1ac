"""``relay notify`` between a real inbox and a webhook on loopback."""

import signal
import socket
import threading
from contextlib import closing, contextmanager

import pytest
from click.testing import CliRunner

from relay.disk import usage as disk
from relay.errors import RetryableError
from relay.supervisor.children import Child, get_json, is_ready
from relay.supervisor.planning.notify_part import notify_part
from relay.supervisor.settings import UpSettings
from relay_client import Client, ClientSettings, EventType, Priority
from relay_client.notify import conditions, service
from relay_client.notify.command import command
from relay_client.notify.destinations import urls_to_destinations
from tests.support.event_world import EventWorld
from tests.support.platform import RELAY
from tests.support.processes import Process, free_port, wait_until
from tests.support.servers.webhook import webhook


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with closing(EventWorld(tmp_path_factory.mktemp("notify"))) as running:
        yield running


@pytest.fixture
def hook():
    with webhook() as state:
        yield state


@contextmanager
def notifying(client, hook, *before, **options):
    options = {"address": "the relay", "user": None, "data_folder": None} | options
    notifier = service.Notifier(client, urls_to_destinations([*before, hook.url]), **options)
    thread = threading.Thread(target=notifier.run)
    thread.start()
    try:
        yield notifier
    finally:
        notifier.stop()
        thread.join()


def pending(world, user):
    with world.client(1) as client:
        return [event.payload for event in client.events(user=user, follow=False, acknowledge=False)]


def test_relay_up_starts_it_and_an_event_outlives_a_refusal_and_a_kill(world, hook, tmp_path):
    config = tmp_path / "relay.toml"
    config.write_text("[client]\nrequest_port = {request}\nsubscribe_port = {subscribe}\n".format(**world.ports[0]))
    assert notify_part(UpSettings(data_folder=tmp_path), None, config) is None
    part = notify_part(UpSettings(data_folder=tmp_path, notify_urls=hook.url), None, config)
    child = Child(part, tmp_path / "notify.log")
    with world.producer() as events:
        events.send("rebalanced", "<b>BTC</b>", priority=Priority.CRITICAL)
        events.flush()
    hook.status = 500
    child.start(0)
    try:
        wait_until(lambda: is_ready(part, child.pid), what="its status page")
        status = part.ready_url.replace("health", "status")
        assert "URL 1 (json)" in wait_until(lambda: get_json(status)["warnings"], what="the refusal")[0]
        child.signal(signal.SIGKILL)
        wait_until(lambda: child.exit_code() is not None, what="the kill")
        assert pending(world, "local") == ["<b>BTC</b>"]
        hook.status = 200
        child.start(0)
        wait_until(lambda: not pending(world, "local"), what="the acknowledgement", every_s=0.5)
        child.signal(signal.SIGTERM)
        wait_until(lambda: child.exit_code() is not None, what="the stop")
    finally:
        child.signal(signal.SIGKILL)
    assert child.exit_code() == 0
    assert sum(one["message"].count("<b>BTC</b>") for one in hook.taken) >= 1
    assert "hunter2" not in child.log.read_text() + " ".join(part.command)


def test_a_flood_is_summarized(world, hook):
    with world.producer("flood") as events:
        for number in range(300):
            events.send("filled", number)
        events.flush()
    with world.client() as client, notifying(client, hook, user="flood"):
        wait_until(lambda: not pending(world, "flood"), what="the acknowledgements", every_s=0.5)
    counts = [1 if one["title"] == "filled" else int(one["title"].split()[0]) for one in hook.taken]
    assert sum(counts) == 300
    assert len(counts) <= 6


def test_a_service_that_hangs_delays_no_other_and_its_event_stays_in_the_inbox(world, hook):
    with world.producer("hang") as events:
        events.send("filled", 1, priority=Priority.CRITICAL)
        events.flush()
    silent = socket.create_server(("127.0.0.1", 0))
    url = f"json://127.0.0.1:{silent.getsockname()[1]}/?rto=3600"
    with world.client() as client, notifying(client, hook, url, user="hang"), silent:
        wait_until(lambda: hook.taken, what="the other service's message")
    assert pending(world, "hang") == [1]


def test_it_says_that_the_relay_is_gone_and_the_disk_full(hook, tmp_path, monkeypatch):
    monkeypatch.setattr(conditions, "_DOWN_AFTER_NS", 1)
    monkeypatch.setattr(service, "_CHECK_EVERY_NS", 0)
    monkeypatch.setattr(service, "_PROBE_S", 1)
    monkeypatch.setattr(disk, "_WARN_SHARE", 2)
    nowhere = ClientSettings(request_port=free_port(), subscribe_port=free_port(), request_timeout_seconds=1)
    with Client(settings=nowhere) as client, notifying(client, hook, data_folder=tmp_path):
        wait_until(lambda: len(hook.taken) == 2, what="both notices")
    assert [(one["title"], one["type"]) for one in hook.taken] == [
        ("The relay's disk", "warning"),
        ("The relay is down", "warning"),
    ]


def test_a_test_message_needs_no_relay(hook):
    assert CliRunner().invoke(command, ["--test", hook.url]).exit_code == 0
    assert [one["title"] for one in hook.taken] == ["Market Relay"]
    hook.status = 403
    assert isinstance(CliRunner().invoke(command, ["--test", hook.url]).exception, RetryableError)


def test_a_test_message_is_reported_in_sentences(hook):
    assert CliRunner().invoke(command, ["--test", hook.url]).output == "sent to URL 1 (json)\n"
    hook.status = 403
    refusal = CliRunner().invoke(command, ["--test", hook.url]).output
    assert "403" in refusal
    assert "{" not in refusal


def test_the_ports_of_the_relay_can_be_given_as_options(world, hook, tmp_path):
    ports = world.ports[0]
    options = [f"--request-port={ports['request']}", f"--subscribe-port={ports['subscribe']}"]
    with world.producer() as events:
        events.send("by-options", "found by its ports", priority=Priority.CRITICAL)
        events.flush()
    notifier = Process([*RELAY, "notify", hook.url, *options], log=tmp_path / "notify.log")
    try:
        wait_until(lambda: "found by its ports" in str(hook.taken), what="the event")
    finally:
        notifier.terminate()


def test_one_incident_in_two_recordings_is_one_message(world, hook):
    loss = {"start": "12:00Z", "end": "12:09Z", "ticker": "A/B.OKX", "feeds": 1, "seconds": 5, "total_seconds": 5}
    first = {"cause": "HTTP 503", "other_recordings": ["C/B.OKX"], "all_feeds": 2, "all_seconds": 9}
    with world.producer("overlap") as events:
        for name, more in (("A/B.OKX", first), ("C/B.OKX", {"is_repeat": True})):
            events.send(EventType.EVENT_ERROR, {"incomplete_recording": name} | loss | more, priority=Priority.CRITICAL)
        events.flush()
    with world.client() as client, notifying(client, hook, user="overlap"):
        wait_until(lambda: not pending(world, "overlap"), what="the acknowledgements", every_s=0.5)
    [message] = hook.taken
    assert message["title"] == "Recording A/B.OKX has missing data"
    assert "In all, 2 feeds lack 9 s. Cause: HTTP 503. This also concerns C/B.OKX." in message["message"]
