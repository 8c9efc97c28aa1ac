"""The faults. Each returns when the parts are ready again."""

from tests.support.processes import wait_until
from tests.upgrade.stage import Stage, pause, wait_for_end


def kill_part(stage: Stage, name: str) -> None:
    killed = stage.pids()[name]
    stage.platform.kill(name)
    wait_until(lambda: stage.pids().get(name, killed) != killed, what=f"a new {name}", deadline_s=90, every_s=0.5)
    stage.platform.wait_ready()


def kill_supervisor(stage: Stage) -> None:
    """The parts must end by themselves. It is then started again, as by systemd."""
    pids = list(stage.pids().values())
    stage.platform.process.kill()
    wait_for_end(pids)
    stage.platform.start()


def pause_ingestor(stage: Stage, seconds: float) -> None:
    with stage.platform.stopped("ingestor"):
        pause(seconds)
    stage.platform.wait_ready()


def take_log_away(stage: Stage, seconds: float) -> None:
    killed = stage.pids()["kafka"]
    with stage.platform.unsupervised():
        stage.platform.kill("kafka")
        pause(seconds)
    wait_until(lambda: stage.pids().get("kafka", killed) != killed, what="a new log", deadline_s=90, every_s=0.5)
    stage.platform.wait_ready()


def take_exchanges_away(stage: Stage, seconds: float) -> None:
    """Their markets go on trading."""
    try:
        stage.control("faults", {"kind": "html", "status": 503})
        stage.control("socket-faults", [{"kind": "refuse"}, {"kind": "disconnect"}])
        pause(seconds)
    finally:
        stage.control("socket-faults", method="DELETE")
        stage.control("faults", method="DELETE")


def disconnect(stage: Stage) -> None:
    try:
        stage.control("socket-faults", {"kind": "disconnect"})
        pause(0.5)
    finally:
        stage.control("socket-faults", method="DELETE")


def restart(stage: Stage) -> None:
    stage.relay("restart")
    stage.platform.wait_ready()
