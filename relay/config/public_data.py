"""Which public data hosts a data folder uses by default: none if it is new, else the earlier release's default."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from relay.config.exchanges import PUBLIC_DATA, RELEASED_PUBLIC_DATA

__all__ = ["VARIABLE", "inherited_notice", "inherited_public_data", "save_public_data", "switch_advice"]

VARIABLE = "RELAY_INGESTOR_PUBLIC_DATA"
_FILE = "public-data"


def inherited_public_data(folder: Path, *, is_used: bool) -> tuple[str, ...]:
    """Return the public data names saved in a folder. A used folder without that file is from an earlier release."""
    try:
        return tuple(name for name in (folder / _FILE).read_text(errors="replace").split() if name in PUBLIC_DATA)
    except FileNotFoundError:
        return RELEASED_PUBLIC_DATA if is_used else ()
    except OSError:
        return ()


def save_public_data(folder: Path, names: Iterable[str]) -> None:
    """Save a folder's public data names. A write error is ignored, because the folder's next user reports it."""
    text = "".join(f"{name}\n" for name in names)
    path = folder / _FILE
    with suppress(OSError):
        if not path.exists() or path.read_text(errors="replace") != text:
            folder.mkdir(parents=True, exist_ok=True)
            draft = path.with_suffix(".draft")
            draft.write_text(text)
            draft.replace(path)


def inherited_notice(names: Iterable[str], exchanges: Collection[str]) -> str:
    """Return a notice about public data hosts inherited from an earlier release; empty if ``exchanges`` use none."""
    return "; ".join(
        f"this folder is from an earlier release and still uses {PUBLIC_DATA[name].hosts}, whose terms are at "
        f"{PUBLIC_DATA[name].terms_url}; set {VARIABLE}={name} to go on without this notice, or {VARIABLE}=[] to use "
        "only the ordinary hosts"
        for name in names
        if PUBLIC_DATA[name].exchange in exchanges
    )


def switch_advice(name: str, saving: str) -> str:
    """Return a sentence on what a public data source would save, where its terms are, and how to enable it."""
    return f"{saving}; if its terms ({PUBLIC_DATA[name].terms_url}) allow your use, set {VARIABLE}={name}"
