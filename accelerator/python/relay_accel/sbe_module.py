"""Generates a typed Python module for a schema, for editors and type checkers."""

from __future__ import annotations

import json
import keyword
from collections.abc import Iterable
from enum import Enum
from typing import Any

from relay_accel.sbe_rows import described

__all__ = ["module_text"]

_PLAIN = {"int": "int", "float": "float", "text": "str", "bytes": "bytes"} | {
    "ints": "tuple[int, ...]",
    "floats": "tuple[float, ...]",
}
# Names that the generated module itself uses, which the schema's classes must not shadow.
_RESERVED_NAMES = frozenset(
    ("SCHEMA", "Path", "TYPE_CHECKING", "enum", "sbe", "int", "float", "str", "bytes", "bool", "tuple", "memoryview")
)
# Method names of the views. They take precedence over fields of the same name.
_VIEW_METHODS = {"decode", "encode", "from_dict", "to_dict", "to_tuple", "to_json", "to_numpy", "mro"}
_HEAD = '''"""Messages of schema {package} (id {id}, version {version}), written by `relay sbe generate`."""

from __future__ import annotations

import enum
from pathlib import Path
from typing import TYPE_CHECKING

from relay_accel import sbe

__all__ = {names}

SCHEMA = sbe.load(Path(__file__).parent{path})
'''


def module_text(messages: list[Any], source: str, *, package: str, schema_id: int, version: int) -> str:
    """See :func:`relay_accel.sbe.generate`."""
    layouts = [described(message) for message in messages]
    classes = _distinct_class_names([layout["name"] for layout in layouts])
    names = sorted({"SCHEMA", *classes})
    text = _HEAD.format(
        package="".join(letter if letter.isalnum() or letter in "._- " else "?" for letter in package),
        id=schema_id,
        version=version,
        names="[" + ", ".join(f'"{name}"' for name in names) + "]",
        path="".join(f" / {json.dumps(part)}" for part in source.split("/")),
    )
    types = _GeneratedTypes(frozenset({*classes, *_RESERVED_NAMES}))
    bodies = []
    for name, layout in zip(classes, layouts, strict=True):
        bodies += [*_block_class_lines(layout, types, name), ""]
    lines = ["", "if TYPE_CHECKING:"]
    for body in types.bodies.values():
        lines += [f"    {line}".rstrip() for line in [*body, ""]]
    lines += [f"    {line}".rstrip() for line in bodies]
    lines.append("else:")
    keys = [(name, layout["name"]) for name, layout in zip(classes, layouts, strict=True)]
    lines += [f"    {name} = SCHEMA.messages[{json.dumps(key)}]" for name, key in keys] or ["    pass"]
    return text + "\n".join(lines) + "\n"


class _GeneratedTypes:
    """The generated class definitions of a schema's enums, sets and composites, by name, in order of first use.

    Args:
        taken: names that the generated classes must not use.
    """

    def __init__(self, taken: frozenset[str]) -> None:
        self.bodies: dict[str, list[str]] = {}
        self._taken = taken

    def name_of(self, found: type) -> str:
        """Return what the class of a type is called in the module."""
        name = _class_name(found.__name__)
        while name in self._taken:
            name += "Type"
        return name


def _distinct_class_names(names: Iterable[str]) -> list[str]:
    """Return distinct class names."""
    found: list[str] = []
    for name in map(_class_name, names):
        distinct = name
        while distinct in found or distinct in _RESERVED_NAMES:
            distinct += "_"
        found.append(distinct)
    return found


def _block_class_lines(layout: dict[str, Any], types: _GeneratedTypes, class_name: str) -> list[str]:
    body: list[str] = []
    entries = {group["name"]: _entry_class_name(group["name"]) for group in layout["groups"]}
    for group in layout["groups"]:
        body += [f"    {line}" if line else "" for line in _block_class_lines(group, types, entries[group["name"]])]
    body += list(_attribute_lines(layout["fields"], types))
    groups = [row["name"] for row in _attribute_rows(layout["groups"])]
    body += [f"    {name}: sbe.GroupView[{entries[name]}]" for name in groups]
    data = [(row["name"], "str" if row["kind"] == "text" else "memoryview") for row in _attribute_rows(layout["data"])]
    body += [f"    {name}: {kind}" for name, kind in data]
    return [f"class {class_name}(sbe.BlockView):", *(body or ["    pass"])]


def _attribute_rows(rows: Iterable[dict[str, Any]]) -> Iterable[dict[str, Any]]:
    """Rows whose name can be an attribute; the others are reached by ``view["name"]``."""
    return (row for row in rows if _is_attribute(row["name"]))


def _is_attribute(name: str) -> bool:
    is_own = name in _VIEW_METHODS or name.startswith(("sbe_", "__")) or name == "_codec"
    return _is_valid_identifier(name) and not is_own


def _attribute_lines(fields: Iterable[dict[str, Any]], types: _GeneratedTypes) -> Iterable[str]:
    rows = list(fields)
    names = {row["name"] for row in rows}
    found = {row["name"]: _annotation(row, types) for row in rows}
    for row in _attribute_rows(rows):
        annotation, rest = found[row["name"]].partition(" | ")[::2]
        if annotation in names:
            # Use an alias for the type, because within the class an attribute of the same name would shadow it.
            types.bodies[f"_{annotation}"] = [f"_{annotation} = {annotation}"]
            annotation = f"_{annotation}"
        is_absent = row["is_optional"] or row["note"]["since_version"] > 0
        yield f"    {row['name']}: {' | '.join(filter(None, [annotation, rest, 'None' if is_absent else '']))}"


def _annotation(row: dict[str, Any], types: _GeneratedTypes) -> str:
    kind = row["kind"]
    if kind == "constant":
        value = row["value"]
        return _enum_type(type(value), types) if isinstance(value, Enum) else type(value).__name__
    if kind in ("enum", "set"):
        unknown = {"enum": " | str" if row.get("primitive") == "char" else " | int"}.get(kind, "")
        return _enum_type(row["class"], types) + unknown
    if kind == "composite":
        name = types.name_of(row["class"])
        if name not in types.bodies:
            types.bodies[name] = []
            body = list(_attribute_lines(row["members"], types))
            types.bodies[name] = [f"class {name}(sbe.CompositeView):", *(body or ["    pass"])]
        return name
    return _PLAIN[kind]


def _enum_type(found: type[Enum], types: _GeneratedTypes) -> str:
    name, base = types.name_of(found), found.__mro__[1].__name__
    if name not in types.bodies:
        members = found.__members__.items()
        # Omit members whose names are not identifiers. They remain accessible as ``Class["name"]``.
        rows = [f"    {key} = {member.value!r}" for key, member in members if _is_valid_identifier(key)]
        types.bodies[name] = [f"class {name}(enum.{base}):", *(rows or ["    pass"])]
    return name


def _is_valid_identifier(name: str) -> bool:
    return name.isidentifier() and not keyword.iskeyword(name)


def _entry_class_name(group: str) -> str:
    """Return the class name of a group's entries, which must differ from the group's attribute."""
    cleaned = _sanitize_name(group)
    return _class_name(f"{cleaned[:1].upper()}{cleaned[1:]}Entry")


def _sanitize_name(name: str) -> str:
    return "".join(letter if letter.isalnum() else "_" for letter in name)


def _class_name(name: str) -> str:
    """Return a valid class name."""
    cleaned = _sanitize_name(name)
    if keyword.iskeyword(cleaned):
        return f"{cleaned}_"
    return cleaned if cleaned.isidentifier() else f"_{cleaned}"
