"""What ``relay notify`` says, when it says it, and when an event counts as sent."""

import json
from datetime import UTC, datetime

import pytest

from relay.errors import SettingsError
from relay_client import EventType, Priority
from relay_client.events.values import UserEvent
from relay_client.notify import pacing
from relay_client.notify.conditions import HealthNoticeTracker
from relay_client.notify.destinations import urls_to_destinations
from relay_client.notify.notices import Notice, PendingNotices, event_to_notice
from relay_client.notify.pacing import NoticeScheduler

S = 10**9


def event(kind, payload):
    data = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
    return UserEvent("u", "1", kind, Priority.CRITICAL, datetime(2026, 1, 2, tzinfo=UTC), data, True, False, print)


def send(pacer, now_ns, failing=()):
    sent = {}
    for index, notice in pacer.due(now_ns):
        if index in failing:
            pacer.on_failed(index, now_ns)
        else:
            sent[index] = notice
            pacer.on_sent(index, now_ns)
    return sent


def test_the_platforms_events_are_sentences():
    firing = {"trigger_id": "t", "ticker": "BTC/USDT.OKX", "price": "67000.10", "fired_at": "12:00Z", "is_late": False}
    assert event_to_notice(event(EventType.ALERT_TRIGGERED, firing)) == Notice(
        "Alert on BTC/USDT.OKX", "Fired at 12:00Z at the price 67000.10 (trigger t)."
    )
    stall = {"stalled_recording": "*.OKX", "since": "12:00Z", "ticker": None, "kind": None, "reason": "no slot"}
    assert event_to_notice(event(EventType.EVENT_ERROR, stall)) == Notice(
        "Recording *.OKX is stalled", "Since 12:00Z: no slot. See `relay record list`.", True
    )
    of_trades = stall | {"ticker": "A/B.OKX", "kind": "tick"}
    assert "A/B.OKX trades: no slot" in event_to_notice(event(EventType.EVENT_ERROR, of_trades)).body
    recovery = {"recovered_recording": "*.OKX", "since": "12:00Z", "until": "12:09Z"}
    assert event_to_notice(event(EventType.CUSTOM, recovery)) == Notice(
        "Recording *.OKX runs again", "It was stalled from 12:00Z until 12:09Z."
    )
    loss = {"incomplete_recording": "*.OKX", "start": "12:00Z", "end": "12:09Z", "ticker": "A/B.OKX", "kind": "book"}
    assert event_to_notice(
        event(EventType.EVENT_ERROR, loss | {"feeds": 3, "seconds": 42.0, "total_seconds": 90.5})
    ) == Notice(
        "Recording *.OKX has missing data",
        "Between 12:00Z and 12:09Z, A/B.OKX book lacks 42.0 s that could not be fetched. "
        "In all, 3 feeds lack 90.5 s. See `relay record list`.",
        True,
    )


@pytest.mark.parametrize("payload", [None, [], {"ticker": 1}, b"\xff\x00", b"[" * 60_000, "a\r\nBcc: x\x1b[2J"])
@pytest.mark.parametrize("kind", [EventType.ALERT_TRIGGERED, EventType.EVENT_ERROR, 77, "own\r\nSubject: x"])
def test_any_event_is_one_short_printable_line(kind, payload):
    notice = event_to_notice(event(kind, payload))
    assert notice.title.isprintable()
    assert notice.body.isprintable()
    assert 0 < len(notice.body) <= 1_000


def test_a_mention_calls_nobody_and_an_address_stays():
    body = event_to_notice(event("own", "@everyone <@&12> bob@example.com")).body
    assert body.endswith("@\u200beveryone <@\u200b&12> bob@example.com")


def test_a_summary_is_short_and_keeps_a_problem():
    digest = PendingNotices()
    digest.add(Notice("The relay is down", "no answer", True))
    for number in range(5_000):
        digest.add(Notice(f"Alert on {number // 10}", "x" * 1_000))
    message = digest.message()
    assert (message.title, message.is_problem) == ("5,001 notifications", True)
    assert message.body.startswith("The relay is down (1): no answer\n")
    assert "Alert on 499 (10): " in message.body
    assert len(message.body) < 2_000


def test_a_flood_is_five_messages_and_then_one_summary_for_each_half_minute():
    pacer = NoticeScheduler(1)
    titles = {}
    for second in range(61):
        pacer.add(Notice("Alert", str(second)))
        if sent := send(pacer, second * S):
            titles[second] = sent[0].title
    assert titles == dict.fromkeys(range(5), "Alert") | {30: "26 notifications", 60: "30 notifications"}


def test_an_event_is_acknowledged_when_all_have_it_and_nobody_gets_it_twice():
    pacer = NoticeScheduler(2)
    acknowledged = []
    for number in (1, 2):
        pacer.add(Notice("Alert", str(number)), lambda number=number: acknowledged.append(number))
        assert send(pacer, number * S, failing={1}) == {0: Notice("Alert", str(number))}
    assert (acknowledged, pacer.failing) == ([], [1])
    assert send(pacer, 600 * S) == {1: Notice("2 notifications", "Alert: 1\nAlert: 2")}
    assert (acknowledged, pacer.failing) == ([1, 2], [])


@pytest.mark.parametrize(("failing", "has_room"), [({1}, True), ({0, 1}, False)])
def test_a_dead_destination_silences_no_other(monkeypatch, failing, has_room):
    monkeypatch.setattr(pacing, "_UNACKNOWLEDGED_MAX", 3)
    pacer = NoticeScheduler(2)
    acknowledged = []
    for number in range(3):
        pacer.add(Notice("Alert", ""), lambda number=number: acknowledged.append(number))
        send(pacer, number * S, failing)
    assert (pacer.has_room, acknowledged) == (has_room, [0, 1, 2] if has_room else [])


def test_an_outage_is_reported_once_after_a_minute_and_a_restart_is_not():
    conditions = HealthNoticeTracker("tcp://relay:5559")
    away = "no answer"
    seen = {0: away, 59: away, 61: "", 100: away, 160: away, 200: "", 205: away, 900: away, 1_000: "", 1_020: ""}
    news = {second: conditions.on_relay_health(trouble, second * S) for second, trouble in seen.items()}
    assert {second: one.title for second, one in news.items() if one} == {
        160: "The relay is down",
        1_020: "The relay is back",
    }
    assert "after 900 s" in news[1_020].body


def test_a_disk_is_reported_once_a_day_when_it_is_full_and_when_it_has_room_again():
    conditions = HealthNoticeTracker("")
    seen = {0: "", 1: "filling", 2: "", 3: "filling", 86_401: "filling", 86_500: "full", 86_501: "filling"}
    seen |= {86_502: "full", 90_000: "", 90_180: "", 99_000: ""}
    news = {
        second: conditions.on_disk_health(text, second * S, is_full=text == "full") for second, text in seen.items()
    }
    told = {second: one.is_problem for second, one in news.items() if one}
    assert told == {1: True, 86_401: True, 86_500: True, 90_180: False}


def test_a_replaced_log_is_reported_once_a_day_until_it_is_acknowledged():
    conditions = HealthNoticeTracker("")
    seen = {0: "", 1: "replaced", 2: "replaced", 86_401: "replaced", 86_402: "", 200_000: "", 200_001: "replaced"}
    assert [second for second, text in seen.items() if conditions.on_event_log_health(text, second * S)] == [
        1,
        86_401,
        200_001,
    ]


@pytest.mark.parametrize("url", ["hunter2", "nothing://hunter2", "tgram://hunter2"])
def test_a_wrong_url_is_named_without_its_secret(url):
    with pytest.raises(SettingsError, match="URL 2") as caught:
        urls_to_destinations(["json://127.0.0.1:1/", url])
    assert "hunter2" not in str(caught.value)


def test_what_comes_while_a_message_is_on_its_way_is_not_acknowledged_with_it():
    pacer = NoticeScheduler(2)
    acknowledged = []
    pacer.add(Notice("Alert", "1"), lambda: acknowledged.append(1))
    assert len(list(pacer.due(0))) == 2
    pacer.add(Notice("Alert", "2"), lambda: acknowledged.append(2))
    assert not list(pacer.due(S))
    pacer.on_sent(0, S)
    pacer.on_failed(1, S)
    assert dict(pacer.due(600 * S)) == {0: Notice("Alert", "2"), 1: Notice("2 notifications", "Alert: 1\nAlert: 2")}
    pacer.on_sent(1, 600 * S)
    assert acknowledged == [1]


def test_an_underscore_does_not_hide_a_mention():
    assert event_to_notice(event("own", "_@here_")).body.endswith("_@\u200bhere_")


def test_a_title_has_no_markup_and_no_encoded_word_of_mail():
    assert Notice.from_untrusted_text("<b> =?utf-8?b?DQo=?=", "").title == r"\x3cb\x3e \x3d?utf-8?b?DQo\x3d?="


def test_an_alert_names_its_pattern_and_simulated_prices():
    firing = {"trigger_id": "t", "pattern": "A/B.OKX crosses 5", "ticker": "A/B.OKX", "fired_at": "12:00Z"}
    notice = event_to_notice(event(EventType.ALERT_TRIGGERED, firing), simulates="A/B.OKX".__eq__)
    assert notice == Notice("Alert on A/B.OKX (simulated prices)", "A/B.OKX crosses 5. Fired at 12:00Z (trigger t).")


def test_a_summary_of_few_alerts_keeps_their_whole_text():
    digest = PendingNotices()
    for name in "ab":
        digest.add(Notice(name, name * 400))
    assert all(name * 400 in digest.message().body for name in "ab")
