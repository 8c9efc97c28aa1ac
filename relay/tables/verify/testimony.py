"""What a witness says of the stored rows of one market."""

from __future__ import annotations

from dataclasses import dataclass

from relay.protocol.periods import NANOSECONDS
from relay.protocol.ranges import Range
from relay.protocol.times import format_ns

__all__ = ["MINUTE_NS", "Difference", "Testimony"]

MINUTE_NS = 60 * NANOSECONDS


@dataclass(frozen=True, slots=True)
class Difference:
    """A place where the stored rows and a witness disagree. Either may be wrong.

    Attributes:
        time_ns: where it begins; for candles, the start of the minute.
        what: the value that differs, such as "volume".
        stored, witnessed: both values as text.
    """

    time_ns: int
    what: str
    stored: str
    witnessed: str

    def __str__(self) -> str:
        return f"{format_ns(self.time_ns)} {self.what}: stored {self.stored}; witness {self.witnessed}"


@dataclass(frozen=True, slots=True)
class Testimony:
    """One witness's account of a market, a data kind and a day.

    Attributes:
        checked: the time about which it could speak.
        silence: why it could not speak, if ``checked`` is empty.
        is_independent: it came from the exchange by another way. Other witnesses can find a fault, but confirm nothing.
    """

    witness: str
    checked: tuple[Range, ...] = ()
    differences: tuple[Difference, ...] = ()
    silence: str = ""
    is_independent: bool = True

    @property
    def checked_ns(self) -> int:
        """The length of ``checked``."""
        return sum(one.end_ns - one.start_ns for one in self.checked)
