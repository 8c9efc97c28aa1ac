"""Cells to exact decimals and flags. Clean columns take one Arrow cast; others are normalized first."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from decimal import Context, Decimal

import pyarrow as pa
import pyarrow.compute as pc

from relay.errors import SettingsError
from relay.files.source import BadCellError
from relay.model.scaled import plain_text

__all__ = [
    "NUMBER",
    "clean_text_cells",
    "decimal_mark",
    "expand_suffixes",
    "refuse",
    "to_flags",
    "to_integers",
    "to_lists",
    "to_numbers",
    "to_plain_number_text",
    "to_rates",
    "without_formula_escape",
]

NUMBER = pa.decimal128(38, 18)
_MISSING = pa.array(["", "nan", "null", "none", "na", "n/a", "#n/a", "nat", "<na>", "-", "\\n"])
_PLAIN = r"^[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d{1,3})?$"
_SAFE_TO_CAST = r"^[-+]?(\d{0,18}(\.\d{0,18})?|\d(\.\d{0,8})?[eE][-+]?0?\d)$"
"""Matches the numbers that Arrow's cast converts without overflow or rounding."""
_AMBIGUOUS = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
_STEP = Decimal("1e-18")
_WIDE_CONTEXT = Context(prec=60)
_DOUBLE_DIGITS = 15
_RATE_MIN = Decimal("1e-30")
_FULL_WIDTH = {code: code - 0xFEE0 for code in range(0xFF01, 0xFF5F)}
"""Maps the full-width characters of East Asian keyboards to ASCII."""


def clean_text_cells(cells: pa.Array) -> pa.Array:
    """Return cells as trimmed text, with null for the usual spellings of a missing value."""
    text = cells.cast(pa.string())
    if b"\xef\xbc" in (data := bytes(text.buffers()[2] or b"")) or b"\xef\xbd" in data:
        text = pa.array([cell and cell.translate(_FULL_WIDTH) for cell in text.to_pylist()], pa.string())
    text = pc.utf8_trim(text, ' \t"\u00a0\ufeff')
    return pc.if_else(pc.is_in(pc.ascii_lower(text), _MISSING), None, text)


def without_formula_escape(cells: pa.Array) -> pa.Array:
    """Return cleaned text without the leading apostrophe with which our CSV exports escape spreadsheet formulas."""
    return pc.replace_substring_regex(clean_text_cells(cells), r"^'(\s*[=+\-@])", r"\1")


def refuse(is_bad: pa.Array, cells: pa.Array, expected: str, advice: str = "", *, needs_option: bool = False) -> None:
    """Raise ``BadCellError`` for the cells where ``is_bad`` is true, if there are any."""
    if pc.any(is_bad).as_py():
        raise BadCellError(
            pc.indices_nonzero(is_bad).to_pylist(),
            lambda index: f"expected {expected}, found {str(cells[index].as_py())[:80]!r}{advice}",
            needs_option=needs_option,
        )


def expand_suffixes(cells: pa.Array) -> pa.Array | None:
    """Replace the suffixes K, M and B by exponents (``98.4K`` to ``98.4e3``). Return None if no cell has one."""
    if cells.type not in (pa.string(), pa.large_string()):
        return None
    data = bytes(cells.buffers()[2] or b"")
    if not any(letter in data for letter in b"kKMB"):
        return None
    text = plain = clean_text_cells(cells)
    for letters, exponent in (("kK", 3), ("M", 6), ("B", 9)):
        text = pc.replace_substring_regex(text, rf"(\d) ?[{letters}]$", rf"\1e{exponent}")
    return None if text.equals(plain) else text


def decimal_mark(cells: Iterable[str], *, may_group_by_point: bool) -> str:
    """Return the decimal mark that the cells prove: ``.``, ``,``, or empty if they have neither.

    Raises:
        SettingsError: every mark could also separate thousands.
    """
    ambiguous = ""
    for cell in cells:
        digits = re.sub(r"[^\d.,]", "", cell)
        marks = re.findall(r"[.,]", digits)
        if _AMBIGUOUS.fullmatch(digits):
            ambiguous = cell if marks[0] == "," or may_group_by_point else ambiguous
        elif marks:
            return str(marks[-1]) if marks.count(marks[-1]) == 1 else ",."[marks[-1] == ","]
    if ambiguous:
        raise SettingsError(
            f"expected a clear decimal mark, found {ambiguous!r}; pass --decimal point or --decimal comma"
        )
    return ""


def to_numbers(cells: pa.Array, mark: str) -> tuple[pa.Array, int]:
    """Return exact decimals, and how many binary floats had to be rounded to 18 decimals.

    A float is converted through its shortest decimal representation.
    """
    if cells.type == NUMBER:
        return cells, 0
    mark = mark if cells.type in (pa.string(), pa.large_string()) else "."
    text = cells.cast(pa.string())
    if mark != "," and _is_short_and_plain(text):
        try:
            return text.cast(NUMBER), 0
        except pa.ArrowInvalid:
            pass
    text = _normalize_number_text(clean_text_cells(text), mark)
    is_other = pc.invert(pc.match_substring_regex(text, _SAFE_TO_CAST)).fill_null(False)
    numbers = pc.if_else(is_other, None, text).cast(NUMBER)
    fitted = [_fit_to_column(cell) for cell in text.filter(is_other).to_pylist()]
    numbers = pc.replace_with_mask(numbers, is_other, pa.array([number for number, _ in fitted], NUMBER))
    refuse(pc.and_(is_other, numbers.is_null()), text, "at most 20 digits before and 18 after the decimal mark")
    return numbers, sum(is_rounded for _, is_rounded in fitted)


def to_plain_number_text(cells: pa.Array, mark: str) -> pa.Array:
    """Return numbers of zero or more as plain text, which a book's parser reads faster than decimals."""
    text = cells.cast(pa.string())
    is_text = cells.type in (pa.string(), pa.large_string())
    is_plain = pc.match_substring_regex(text, r"^\d{1,18}$" if mark == "," and is_text else r"^\d{1,18}(\.\d{1,18})?$")
    if pa.types.is_decimal(cells.type):
        is_plain = pc.is_null(text)
    is_other = pc.invert(is_plain).fill_null(False)
    if not pc.any(is_other).as_py():
        return text
    numbers, _ = to_numbers(pc.if_else(is_other, cells, None), mark)
    refuse(pc.less(pc.sign(numbers), 0), cells, "a number of zero or more")
    texts = [None if number is None else plain_text(number) for number in numbers.filter(is_other).to_pylist()]
    return pc.replace_with_mask(text, is_other, pa.array(texts, pa.string()))


def to_rates(cells: pa.Array, mark: str, *, is_percent: bool) -> pa.Array:
    """Return fractions as exact text. ``0.01%`` is a percentage, also if the column's name does not say so."""
    text = without_formula_escape(cells)
    percents = pc.or_(pc.ends_with(text, "%"), is_percent).to_pylist()
    plain = _normalize_number_text(
        pc.utf8_rtrim(text, "% \u00a0"), mark if cells.type in (pa.string(), pa.large_string()) else "."
    )
    rates = [
        None if cell is None else Decimal(cell).scaleb(-2 if has_sign else 0, _WIDE_CONTEXT)
        for cell, has_sign in zip(plain.to_pylist(), percents, strict=True)
    ]
    is_bad = [rate is not None and bool(rate) and not _RATE_MIN <= abs(rate) < 1 for rate in rates]
    refuse(pa.array(is_bad, pa.bool_()), cells, "a rate between -1 and 1")
    return pa.array([None if rate is None else plain_text(rate or Decimal(0)) for rate in rates], pa.string())


def to_lists(cells: pa.Array) -> pa.Array:
    """Return lists of integers, from list cells or from text such as ``[1, 2]``."""
    lists = pa.list_(pa.int64())
    if pa.types.is_list(cells.type) or pa.types.is_large_list(cells.type):
        return cells.cast(lists)
    text = clean_text_cells(cells)
    refuse(pc.invert(pc.match_substring_regex(text, r"^\[(\d{1,18}(, ?\d{1,18})*)?\]$")), text, "a list of integers")
    inner = pc.replace_substring(pc.utf8_trim(text, "[]"), " ", "")
    is_empty = pc.equal(inner, "")
    values = pc.split_pattern(pc.if_else(is_empty, "0", inner), ",").cast(lists)
    return pc.if_else(is_empty, pa.scalar([], lists), values)


def to_integers(cells: pa.Array, mark: str) -> pa.Array:
    """Return whole numbers; pandas writes them as ``12.0`` once a value is missing."""
    try:
        return cells.cast(pa.int64())
    except pa.ArrowInvalid:
        numbers, _ = to_numbers(cells, mark)
    whole = numbers.cast(pa.int64(), safe=False)
    refuse(pc.not_equal(whole.cast(NUMBER), numbers), cells, "a whole number")
    return whole


def to_flags(cells: pa.Array, yes: Sequence[str], no: Sequence[str], advice: str = "") -> pa.Array:
    """Return true for the values in ``yes``, false for those in ``no``, and null for missing ones."""
    encoded = cells.cast(pa.string()).dictionary_encode()
    words = pc.ascii_lower(clean_text_cells(encoded.dictionary)).to_pylist()
    is_bad = [word not in (*yes, *no, None, "unknown", "no_aggressor") for word in words]
    if any(is_bad):
        refuse(pa.array(is_bad).take(encoded.indices), cells, " or ".join(sorted((yes[0], no[0]))), advice)
    return pa.array([word in yes if word in (*yes, *no) else None for word in words], pa.bool_()).take(encoded.indices)


def _is_short_and_plain(text: pa.Array) -> bool:
    """Return whether Arrow's cast is safe. It can overflow silently on long digit strings and large exponents."""
    data = bytes(text.buffers()[2] or b"")
    return (pc.max(pc.binary_length(text)).as_py() or 0) <= 20 and b"e" not in data and b"E" not in data


def _normalize_number_text(text: pa.Array, mark: str) -> pa.Array:
    """Remove currency signs and thousands separators, and make the decimal mark a point."""
    if mark != "," and pc.all(pc.match_substring_regex(text, _PLAIN), min_count=0).as_py():
        return text
    plain = pc.utf8_trim(pc.replace_substring(text, "\u2212", "-"), "$€£¥ \u00a0")
    group = "[" + {".": ",", ",": ".", "": ""}[mark] + " '\u2019\u00a0\u202f]"
    point = re.escape(mark or ".")
    pattern = rf"^[-+]?((\d+|[1-9]\d{{0,2}}({group}\d{{3}})+)({point}\d*)?|{point}\d+)([eE][-+]?\d{{1,3}})?$"
    is_bad = pc.invert(pc.match_substring_regex(plain, pattern))
    refuse(pc.and_not(is_bad, pc.match_substring_regex(plain, r"\d[.,]\d")), text, "a number")
    refuse(is_bad, text, "a number", "; if the decimal mark is the cause, pass --decimal point or --decimal comma")
    return pc.replace_substring(pc.replace_substring_regex(plain, group, ""), ",", ".")


def _fit_to_column(cell: str) -> tuple[Decimal | None, bool]:
    number = Decimal(cell)
    if number.copy_abs() < 10**20:
        fitted = number.quantize(_STEP, context=_WIDE_CONTEXT)
        if fitted == number or (fitted and len(number.normalize(_WIDE_CONTEXT).as_tuple().digits) >= _DOUBLE_DIGITS):
            return fitted, fitted != number
    return None, False
