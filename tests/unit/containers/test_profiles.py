"""A project starts its own ingestor with every profile, and never the other one."""

import os
import subprocess

import pytest

from tests.unit.containers.configuration import ROOT, configured_services

SIMULATED = {"ingestor", "simulation"}
LIVE = {"ingestor-live"}
ADDED = {"": set(), "--profile notify": {"notify"}, "--profile cluster": {"spark-master", "spark-worker"}}


def optional_services(arguments):
    return {name for name, service in configured_services(arguments).items() if "profiles" in service}


@pytest.mark.parametrize("profile", ADDED)
@pytest.mark.parametrize(("project", "own"), [("", SIMULATED), ("--env-file docker/live.env", LIVE)])
def test_a_profile_adds_its_services_to_the_ingestor(project, own, profile):
    assert optional_services(f"{project} {profile}") == own | ADDED[profile]


def test_the_settings_of_the_cluster_keep_the_ingestor_too():
    assert optional_services("--env-file docker/cluster.env --profile notify") == SIMULATED | {"notify"}


@pytest.mark.parametrize(
    ("released", "expected"),
    [
        ("COMPOSE_PROFILES=simulated", SIMULATED),
        ("COMPOSE_PROFILES=simulated,notify", SIMULATED | {"notify"}),
        ("COMPOSE_PROFILES=live,notify", LIVE | {"notify"}),
        ("COMPOSE_PROFILES=live,notify\nSIMULATED=false", LIVE | {"notify"}),
        ("", set()),
    ],
)
def test_the_settings_of_an_earlier_release_start_what_they_did(tmp_path, released, expected):
    (tmp_path / "released.env").write_text(released)
    assert optional_services(f"--env-file {tmp_path}/released.env") == expected


def start_simulation(folder, *existing):
    for name in existing:
        (folder / name).mkdir()
    command = ["sh", ROOT / "docker/with-market-model", folder, "echo"]
    return subprocess.run(command, env={"PATH": os.defpath}, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(("existing", "model"), [((), 3), (("spill",), 1), (("spill", "live-spill"), 1)])
def test_the_simulation_starts_in_a_project_that_is_new_or_has_simulated_prices(tmp_path, existing, model):
    assert start_simulation(tmp_path, *existing).stdout == f"--model {model}\n"


def test_the_simulation_refuses_a_project_with_only_real_prices(tmp_path):
    done = start_simulation(tmp_path, "live-spill")
    assert (done.returncode, done.stdout) == (1, "")
    assert "docker/live.env" in done.stderr
