"""What the packages' metadata promises, and what the doctor makes of it."""

import json
import re
import tomllib
from importlib.metadata import requires
from itertools import chain

import pytest
from click.testing import CliRunner
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from pin_tested import with_tested_extra
from relay.cli.doctor import command as doctor
from tests.support.installation import ROOT, VERSION

PYPROJECT = (ROOT / "pyproject.toml").read_text()
PROJECTS = [
    tomllib.loads((ROOT / folder / "pyproject.toml").read_text())["project"]
    for folder in (".", "clients/python", "accelerator")
]
OURS = {project["name"]: project for project in PROJECTS}
SERVER = OURS["market-relay"]
CLIENT = OURS["market-relay-client"]
PINS = [pin for pin in map(Requirement, SERVER["optional-dependencies"]["tested"]) if pin.name not in OURS]


def test_our_packages_need_each_other_only_by_a_version_that_no_public_index_accepts():
    assert {project["version"] for project in PROJECTS} == {VERSION}
    pins = [
        str(needed.specifier)
        for project in PROJECTS
        for needed in map(Requirement, chain(project["dependencies"], *project["optional-dependencies"].values()))
        if needed.name in OURS and needed.name != project["name"]
    ]
    assert set(pins) == {f"=={VERSION}"}


@pytest.mark.parametrize("page", ["docs/install.md", "docs/record-for-months.md", ".github/workflows/wheels.yml"])
def test_every_command_that_installs_the_server_asks_for_the_tested_versions(page):
    commands = re.findall(r"^.* install .*market.relay(?:\[|-\*).*\"$", (ROOT / page).read_text(), re.MULTILINE)
    assert commands
    for command in commands:
        assert "[tested" in command
        assert "==" not in command or f"=={VERSION}" in command


def test_the_extra_has_the_versions_of_the_lock():
    lock = (ROOT / "requirements.lock").read_text()
    names = {pin.name for pin in PINS}
    assert with_tested_extra(PYPROJECT, lock, names) == PYPROJECT, "run make lock"


def direct_requirements(name, extra):
    if name in OURS:
        lines = OURS[name]["optional-dependencies"][extra] if extra else OURS[name]["dependencies"]
    else:
        lines = requires(name) or []
    return [one for one in map(Requirement, lines) if one.marker is None or one.marker.evaluate({"extra": extra})]


def test_the_extra_pins_all_that_the_server_needs_and_nothing_else():
    pinned = {pin.name: pin for pin in PINS if pin.marker is None or pin.marker.evaluate()}
    seen = set()
    waiting = {("market-relay", ""), ("market-relay", "all")}
    while waiting:
        package = waiting.pop()
        seen.add(package)
        for needed in direct_requirements(*package):
            name = canonicalize_name(needed.name)
            waiting |= {(name, extra) for extra in ("", *needed.extras)} - seen
            if name in pinned:
                assert str(pinned[name].specifier).removeprefix("==") in needed.specifier, "run make lock"
    assert {name for name, _ in seen} - set(OURS) == set(pinned), "run make lock"


@pytest.mark.parametrize("minor", range(13, 18))
def test_pip_uv_and_the_set_up_accept_the_same_pythons(minor):
    python = f"3.{minor}"
    is_supported = python in SpecifierSet(SERVER["requires-python"])
    [refusal] = [one for one in map(Requirement, SERVER["dependencies"]) if "needs.python" in str(one)]
    assert refusal.marker.evaluate({"python_version": python}) == (minor >= 14 and not is_supported)
    assert (f'supported="CPython {python}"' in (ROOT / "environment.sh").read_text()) == is_supported
    assert ((ROOT / ".python-version").read_text() == f"{python}\n") == is_supported
    assert (f"uv tool install --python {python} " in (ROOT / "docs" / "install.md").read_text()) == is_supported
    assert CLIENT["requires-python"] == SERVER["requires-python"]


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that puts a package's metadata ahead of the installed ones."""
    monkeypatch.syspath_prepend(tmp_path)

    def install(name, version, *requirements):
        folder = tmp_path / f"{name.replace('-', '_')}-{version}.dist-info"
        folder.mkdir()
        lines = [f"Name: {name}", f"Version: {version}", *(f"Requires-Dist: {one}" for one in requirements)]
        (folder / "METADATA").write_text("\n".join(lines))

    return install


@pytest.fixture
def only_versions(monkeypatch):
    """The other checks depend on the machine."""
    for check in ("java_and_jars", "disk", "memory", "settings"):
        monkeypatch.setattr(f"relay.cli.doctor._check_{check}", lambda *_: [])


@pytest.mark.usefixtures("only_versions")
def test_the_doctor_warns_of_each_version_that_was_not_tested(install):
    pins = ("same==1.0", "newer==1.0", "older==2.0", "not-installed==1.0", "market-relay-client==0+local")
    other_python = "same==0.9; python_version < '3' and extra == 'tested'"
    install("market-relay", VERSION, *(f"{pin}; extra == 'tested'" for pin in pins), other_python)
    for name, version in {"same": "1.0", "newer": "1.1", "older": "1.9"}.items():
        install(name, version)
    answer = CliRunner().invoke(doctor)
    assert [line for line in answer.stdout.splitlines() if " versions " in line] == [
        "differs  versions     newer is 1.1, and 1.0 was tested; if something fails, reinstall with the extra tested",
        "differs  versions     older is 1.9, and 2.0 was tested; if something fails, reinstall with the extra tested",
    ]
    assert answer.exit_code == 0


@pytest.mark.usefixtures("only_versions")
@pytest.mark.parametrize(("pins", "state"), [(["same==1.0; extra == 'tested'"], "ok"), ([], "absent")])
def test_the_doctor_is_content_only_if_it_has_compared_something(install, pins, state):
    install("market-relay", VERSION, *pins)
    install("same", "1.0")
    findings = json.loads(CliRunner().invoke(doctor, ["--json"]).stdout)
    assert [one["state"] for one in findings if one["name"] == "versions"] == [state]
