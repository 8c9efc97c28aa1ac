"""``relay manager --remove``. The request is a file in the leader's folder, so only its owner can make one."""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from relay.errors import RetryableError, SettingsError
from relay_accel import AccelError
from relay_accel.raft import Node, Status

__all__ = ["request_removal", "serve_removal"]

_REQUEST = "remove.request"
_REPLY = "remove.reply"
_WAIT_S = 15


def request_removal(folder: Path, address: str) -> None:
    """Ask the manager that runs on a folder to remove a member, and wait until that is committed."""
    if not folder.is_dir():
        raise SettingsError(f"expected the leader's files in {folder}, found none; check --store")
    (folder / _REPLY).unlink(missing_ok=True)
    _write_atomically(folder / _REQUEST, address)
    deadline = time.monotonic() + _WAIT_S
    try:
        while (refusal := _read_and_delete(folder / _REPLY)) is None:
            if time.monotonic() > deadline:
                raise RetryableError(f"no manager answered on {folder}; run this beside the running leader")
            time.sleep(0.05)
    finally:
        (folder / _REQUEST).unlink(missing_ok=True)
    if refusal:
        raise SettingsError(refusal)


def serve_removal(folder: Path, node: Node[Any]) -> None:
    """Remove the member that a request file names, if there is such a file."""
    if (address := _read_and_delete(folder / _REQUEST)) is not None:
        _write_atomically(folder / _REPLY, _remove_member(node, address))


def _remove_member(node: Node[Any], address: str) -> str:
    status = node.status()
    if refusal := _removal_refusal_reason(status, address):
        return refusal
    try:
        node.remove(next(member.id for member in status.members if member.address == address))
    except AccelError as error:
        return str(error)
    return ""


def _removal_refusal_reason(status: Status, address: str) -> str:
    if status.leader is None:
        return (
            "no manager leads, so the members cannot change; start a majority of them, "
            "or if it is lost for good, stop this one and use --leave-cluster"
        )
    if status.role != "leader":
        return f"this manager does not lead; run the command on the machine of the leader, {status.leader}"
    members = status.members
    target = next((member for member in members if member.address == address), None)
    if target is None:
        return f"expected one of {', '.join(member.address for member in members)}, found {address!r}"
    if target.id == status.id:
        return f"{address} leads and cannot remove itself; stop it, then run the command beside the new leader"
    return ""


def _write_atomically(path: Path, text: str) -> None:
    temporary = Path(f"{path}.tmp")
    temporary.write_text(text)
    temporary.rename(path)


def _read_and_delete(path: Path) -> str | None:
    with suppress(FileNotFoundError):
        text = path.read_text()
        path.unlink()
        return text
    return None
