"""What the notifier says about the daily verification."""

from dataclasses import replace

from relay.observability.next_verification import NextVerification
from relay.observability.verdict_note import VerdictNote, write_note
from relay_client.notify.verdict_notices import VerdictNotices
from relay_client.notify.verdict_watch import VerdictWatch

HOUR_S = 3_600
DAY = NextVerification("1970-01-01", 26 * HOUR_S)
NEXT_DAY = NextVerification("1970-01-02", 50 * HOUR_S)


def told(news, day, hours):
    return {hour: one for hour in hours for one in news.poll(VerdictNote(), day, "", hour * HOUR_S).values()}


def test_each_line_is_told_once_and_a_convention_is_no_alarm():
    news = VerdictNotices((), is_daily=False, now_s=0)
    whole = VerdictNote(("a", "b"), "1970-01-01: 7 rows", conventions=("d",), failures=("c",))
    notes = [VerdictNote(("a",)), whole, VerdictNote(), whole]
    notices = [(one.body[0], one.is_problem) for note in notes for one in news.poll(note, None, "", 0).values()]
    assert notices == [("a", True), ("b", True), ("c", True), ("d", False)]


def test_a_failing_night_is_one_alarm_with_its_cause_and_one_all_clear():
    news = VerdictNotices((), is_daily=False, now_s=26 * HOUR_S)
    [alarm] = told(news, replace(DAY, failure="was killed"), range(26, 30)).values()
    assert (alarm.title, alarm.is_problem) == ("1970-01-01 is not verified", True)
    assert alarm.body.startswith("The daily verification was killed.")
    assert told(news, DAY, range(30, 45)) == {}
    assert [one.is_problem for one in told(news, NEXT_DAY, range(45, 52)).values()] == [False]


def test_a_day_stays_without_a_verdict_while_the_jobs_are_down_or_hang():
    assert list(told(VerdictNotices((), is_daily=False, now_s=0), DAY, range(100))) == [38]


def test_time_in_which_the_machine_did_not_run_makes_no_day_overdue():
    assert list(told(VerdictNotices((), is_daily=False, now_s=0), DAY, range(100, 120))) == [112]


def test_a_restart_repeats_only_what_was_not_sent(tmp_path):
    write_note(tmp_path / "checkpoints", VerdictNote(("a",), "2026-01-31: 7 rows"))
    (_, acknowledge), _ = VerdictWatch(tmp_path, is_daily=True).poll("")
    acknowledge()
    [(notice, acknowledge)] = VerdictWatch(tmp_path, is_daily=True).poll("9 GB left")
    assert notice.body == "2026-01-31: 7 rows; 9 GB left."
    acknowledge()
    assert not list(VerdictWatch(tmp_path, is_daily=True).poll(""))
