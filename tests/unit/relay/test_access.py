"""The access table, its files and `relay keys`."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from relay.access.audit import AuditLog
from relay.access.folder import KeysFolder
from relay.access.key_file import KeyFile
from relay.access.owners import extract_owner_tag, owned_id
from relay.access.rates import TokenBucket
from relay.cli.doctor import _check_settings
from relay.cli.keys import command
from relay.cli.main import _exit_code
from relay.errors import SettingsError, StorageError
from relay.protocol.topics import is_uuid_text
from relay.supervisor.planning.keys import open_keys
from relay.supervisor.settings import UpSettings
from relay_client import ClientSettings
from relay_client.common.errors import error_for
from tests.support.keys import Keys


@pytest.fixture
def folder(tmp_path):
    return KeysFolder(tmp_path / ".data" / "keys")


@pytest.fixture
def run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setattr("relay.cli.keys.configure_logging", lambda **_: None)

    def invoke(line, typed=None):
        result = CliRunner().invoke(command, line, input=typed, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return result.stdout

    invoke("init --host relay.example.org")
    return invoke


def test_the_commands_build_a_user(run, folder):
    run("add alice/laptop --roles read --tickers '*.BINANCE, BTC/*' --days 1")
    run("allow alice triggers,submit read_users")
    run("allow alice manage_topic --topic 'own-*'")
    run("deny alice submit")
    run("password alice", "a long password\n")
    assert "running=64" in run("limit alice running=64")
    token, key, now_ns = run("token alice/ci --days 1").strip(), KeyFile.read(Path("alice-laptop.key")), time.time_ns()
    table = folder.table()
    alice = table.by_password("alice", "a long password")
    assert alice.user == table.by_key(key.public, now_ns).user == table.by_token(token, now_ns).user
    assert table.by_key(key.public, now_ns + 10**14) is table.by_token(token, now_ns + 10**14) is None
    assert alice.user.roles == ("read", "triggers")
    assert [alice.may_use(one) for one in ("A/B.BINANCE", "BTC/USD.KRAKEN", "WBTC/USD.KRAKEN")] == [True, True, False]
    assert [alice.is_permitted("read_topics", topic=one) for one in ("own-1", "other", "")] == [True, False, False]
    assert [alice.is_permitted(one, topic="own-1") for one in ("read_users", "manage_users", "send_messages")] == [
        True,
        False,
        False,
    ]
    assert "laptop" in run("list")
    run("revoke alice")
    assert [user["name"] for user in json.loads(run("list --json"))] == ["root"]
    assert json.loads(run("audit --last 1"))["action"] == "revoked"


def test_a_requested_key_is_completed_by_the_operator_and_names_the_host(run):
    rest = run(run("request bob/desk").removeprefix("relay keys "))
    assert "secret" not in rest
    with Path("bob-desk.key").open("a") as file:
        file.write(rest)
    assert ClientSettings(key="bob-desk.key").host == "relay.example.org"
    assert ClientSettings().own_key().user == ClientSettings(host="localhost").own_key().user == "root"
    assert ClientSettings(host="other.example.org").own_key() is ClientSettings(key="off").own_key() is None


def test_a_wrong_command_changes_nothing(run, folder):
    before, taken = folder.table_path.read_bytes(), KeyFile.read(folder.root_key_path).public
    for line in (
        "init",
        "add alice",
        "add al/x",
        "add ../../x/y",
        "add local/x",
        "add reader/laptop",
        "add web/laptop",
        "release root",
        "add root/local",
        "add root/x --roles read",
        "add alice/x --roles boss",
        f"add alice/x --public {taken}",
        "limit root running=0",
        "limit root speed=1",
        "revoke nobody",
        "revoke root/none",
        "revoke gateway",
        "deny root ingest",
        "allow root manage_users --topic t",
        "token nobody",
        "token prometheus/BAD --monitor",
        "token root --monitor",
        "request Alice/laptop",
        "request alice --output alice.key",
        "--data other init --host https://relay.example.org",
        "--data other init --host relay.example.org:5559",
    ):
        with pytest.raises(SettingsError):
            run(line)
    with pytest.raises(OSError, match=r"access\.toml"):
        run(f"add alice/x --roles read --output {folder.table_path}/x.key")
    assert folder.table_path.read_bytes() == before
    assert not [*Path().glob("*.key"), *Path().glob("other")]


def test_a_misspelled_right_is_answered_with_the_roles_and_the_flags(run):
    with pytest.raises(SettingsError, match=r"subscribe.*poll_messages.*'poll_mesages'"):
        run("allow root poll_mesages")


def test_a_parts_key_is_replaced_together_with_its_password(run, folder):
    def logins(key):
        table, now_ns = KeysFolder(folder.path).table(), time.time_ns()
        found = table.by_key(key.public, now_ns), table.by_token(key.password, now_ns)
        return [bool(caller) for caller in (*found, table.by_password("ingestor", key.password))]

    old = KeyFile.read(folder.part_key_path("ingestor"))
    run("revoke ingestor/part")
    assert logins(old) == [False] * 3
    run("add ingestor/part")
    new = KeyFile.read(folder.part_key_path("ingestor"))
    assert (logins(old), logins(new)) == ([False] * 3, [True] * 3)
    assert (new.mark, new.servers, new.host) == (old.mark, old.servers, old.host)


def test_no_key_file_is_written_without_the_servers_keys(run):
    run("revoke gateway/part")
    with pytest.raises(SettingsError, match="relay keys add gateway/part"):
        run("add alice/laptop")
    run("add gateway/part")
    run("add alice/laptop")
    assert KeyFile.read(Path("alice-laptop.key")).servers.keys() == {"gateway", "manager", "reader"}


def test_concurrent_changes_are_kept_and_tokens_are_bounded_and_cleaned(tmp_path):
    keys = Keys(tmp_path)
    keys.update("root", tokens={f"old{n}": {"sha256": f"{n:064}"} for n in range(92)})
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda n: keys.add_token("root", f"new{n}"), range(8)))
    with pytest.raises(SettingsError, match="at most 100"):
        keys.add_token("root", "more")
    keys.update("root", tokens={"old": {"sha256": "0" * 64, "expires": "2020-01-01T00:00:00Z"}})
    keys.remove_expired_tokens(time.time_ns())
    assert not keys.user("root").tokens


def test_a_damaged_table_stops_a_start_but_not_a_running_process(tmp_path, monkeypatch):
    monkeypatch.setattr("relay.access.folder._RELOAD_S", 0)
    folder = Keys(tmp_path).folder
    table = folder.table()
    for text in (b"", b"\xff", b"format = 2", b"format = 1\nusers = 1"):
        folder.table_path.write_bytes(text)
        assert folder.table() is table
        with pytest.raises(SettingsError, match=r"access\.toml"):
            KeysFolder(tmp_path).table()


def test_a_damaged_key_file_is_read_or_refused_without_showing_it(tmp_path):
    keys = Keys(tmp_path)
    key, errors = keys.add("alice"), set()
    for at in range(len(key.text())):
        keys.file("alice").write_text(key.text()[:at] + key.text()[at + 1 :])
        try:
            assert KeyFile.read(keys.file("alice")).secret == key.secret
        except SettingsError as error:
            errors.add(str(error))
    assert len(errors) == 1


def test_the_audit_log_folds_floods_and_detects_an_edit_across_months(tmp_path):
    now = 0
    log = AuditLog(tmp_path, lambda: now)
    for number in range(10_000):
        log.report("refused", address=str(number))
    log.flush()
    now = 40 * 86_400
    log.flush()
    entries = list(log.entries())
    assert (len(entries), sum(entry.get("repeats", 1) for entry in entries)) == (102, 10_000)
    first = tmp_path / "1970-01.jsonl"
    first.write_text(first.read_text().replace('"*"', '"x"'))
    with pytest.raises(StorageError, match=r"line 1 of .*1970-02"):
        list(log.entries())


@given(st.integers(1, 1_000), st.integers(1, 50))
def test_a_bucket_gives_its_burst_and_then_the_exact_wait(rate, burst):
    bucket = TokenBucket(rate, burst)
    assert not any(bucket.take(0) for _ in range(burst))
    wait_ns = bucket.take(0)
    assert (bucket.take(wait_ns - 1), bucket.take(wait_ns)) == (1, 0)
    assert bucket.take(10**18, burst + 1)


@given(st.integers(0, 2**60 - 1).map("{:015x}".format), st.uuids(version=4).map(str))
def test_an_owned_id_is_a_stable_uuid_with_the_mark(mark, chosen):
    owned = owned_id(mark, chosen)
    assert is_uuid_text(owned)
    assert (extract_owner_tag(owned), owned_id(mark, owned), owned_id("", chosen)) == (mark, owned, chosen)


def test_listening_needs_keys(tmp_path):
    with pytest.raises(SettingsError, match="relay keys init"):
        open_keys(UpSettings(data_folder=tmp_path, listen="127.0.0.2"))


def test_doctor_warns_about_an_open_port_without_keys(monkeypatch):
    monkeypatch.setenv("RELAY_GATEWAY_REQUEST_ENDPOINT", "tcp://0.0.0.0:5559")
    assert [(one.name, one.state) for one in _check_settings(None)] == [("keys", "absent")]
    monkeypatch.setenv("RELAY_TRUSTED_NETWORK", "true")
    assert [one.state for one in _check_settings(None)] == ["ok"]


def test_a_removed_name_is_reserved_until_it_is_released(run, folder):
    for line in ("add bob/a", "allow root --recipients bob,eve", "revoke bob", "add eve/a"):
        run(line)
    for line in ("add bob/b", "token bob --monitor", "password bob --create"):
        with pytest.raises(SettingsError, match="relay keys release bob"):
            run(line, "a long password\n")
    run("release bob")
    run("add bob/b")
    assert folder.table().users["root"].recipients == ("eve",)


@pytest.mark.parametrize("line", ["add ann/pc", "allow root"])
def test_a_ticker_pattern_that_cannot_match_gets_a_warning(run, line):
    result = CliRunner().invoke(command, f"{line} --tickers 'BTC/USDT,eth/*,BTC/*,*.KRAKEN,ETH/USDT.BINANCE,*'")
    assert result.exit_code == 0
    folder, *warnings = result.stderr.splitlines()
    assert folder.startswith("data folder: ")
    assert [warning.split("'")[1] for warning in warnings] == ["BTC/USDT", "eth/*"]


@pytest.mark.parametrize("line", ["add al/pc", "add alice/PC", "token root/-", "allow root --recipients al"])
def test_an_invalid_name_is_explained_in_words(run, line):
    with pytest.raises(SettingsError, match=r"(^|: )expected a .* name of [13] to 50 .*, found '.+'; choose another"):
        run(line)


@pytest.mark.parametrize("code", ["DENIED", "QUOTA"])
def test_a_refusal_has_exit_code_3(code):
    assert _exit_code(error_for(code, "")) == 3
