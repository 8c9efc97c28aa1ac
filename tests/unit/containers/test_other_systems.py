"""The containers start from a checkout on macOS or Windows, which keep neither line endings nor execute bits."""

import re
import subprocess

from tests.unit.containers.configuration import ROOT, configured_services

COMPOSE_FILES = [ROOT / "docker-compose.yml", *ROOT.glob("docker/compose.*.yml")]


def git(*arguments):
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)


def test_git_for_windows_checks_every_file_out_with_the_line_endings_of_linux(tmp_path):
    git("-c", "core.autocrlf=true", "checkout-index", "--all", f"--prefix={tmp_path}/")
    texts = [line.split("\t")[1] for line in git("ls-files", "--eol").splitlines() if not line.startswith("i/-text")]
    assert {".env", "Dockerfile", "requirements.lock", "docker/healthy", "docker/kafka/server.properties"} < set(texts)
    assert [name for name in texts if b"\r\n" in (tmp_path / name).read_bytes()] == []


def test_every_file_can_exist_on_windows_and_macos():
    entries = git("ls-files", "--stage").splitlines()
    assert [entry for entry in entries if entry.startswith("120000")] == [], "Windows makes a link a text file"
    names = {entry.split("\t")[1] for entry in entries}
    assert [
        name for name in names if re.search(r'[:*?"<>|\\]|(^|/)(aux|con|nul|prn)([./]|$)', name, re.IGNORECASE)
    ] == []
    assert len({name.lower() for name in names}) == len(names)


def test_settings_that_were_edited_on_windows_mean_the_same(tmp_path):
    edited = tmp_path / "edited.env"
    edited.write_bytes(b"\xef\xbb\xbf" + (ROOT / ".env").read_bytes().replace(b"\n", b"\r\n"))
    assert configured_services(f"--env-file {edited}") == configured_services()


def test_the_images_make_their_own_scripts_executable():
    text = (ROOT / "Dockerfile").read_text()
    [copied] = re.findall(r"^COPY (.*) /usr/local/bin/$", text, re.MULTILINE)
    assert f"chmod 755 {copied.replace('docker/', '')}\n" in text
    assert re.findall(r"(?:RUN|&&) +(\S+\.(?:sh|py))\b", text) == []


def test_no_image_decides_by_an_execute_bit_how_to_run_a_mounted_script():
    """On macOS every mounted file looks executable, so PostgreSQL's image would execute one that is not."""
    assert [path.name for path in COMPOSE_FILES if "docker-entrypoint-initdb.d" in path.read_text()] == []


def test_mounted_files_exist_and_are_run_by_an_interpreter():
    arguments = "-f docker-compose.yml -f docker/compose.server.yml --profile *"
    for name, service in configured_services(arguments, PUBLIC_HOST="relay.test").items():
        [program, *_] = service.get("entrypoint") or service.get("command") or [""]
        for mount in service.get("volumes", ()):
            if mount["type"] == "bind":
                # Docker Desktop shares only some folders of the host, and would create a missing one as empty.
                assert git("ls-files", mount["source"]), name
                assert not program.startswith(mount["target"]), name
