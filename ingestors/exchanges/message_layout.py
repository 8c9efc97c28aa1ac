"""The description of a channel's messages by which the accelerator parses them (decision 0099)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

import msgspec

__all__ = ["KeyPath", "LayoutNode", "MessageLayout", "constant_node", "object_node"]

KeyPath = tuple[str, ...]
"""The keys that lead to a value. It passes through the array of rows."""


class LayoutNode(NamedTuple):
    """One JSON value. ``accelerator/ticks/src/exchanges/declared/node.rs`` reads these fields by position.

    Attributes:
        form: "object", "tuple", "rows", "unread", "constant", "symbol", "changes" (levels that name their sides),
            "checksum" (Kraken's), or the name of a field's ``LaneRule``.
        texts: a constant's JSON, the texts before and after the symbol, or those of the rule.
        key: its name, if it is a member of an object.
        is_optional: it may be absent or null.
    """

    form: str
    texts: tuple[str, ...] = ()
    key: str = ""
    is_optional: bool = False
    children: tuple[LayoutNode, ...] = ()

    def count_of(self, form: str) -> int:
        """Return how many nodes of its tree have a form."""
        return (self.form == form) + sum(child.count_of(form) for child in self.children)


class MessageLayout(NamedTuple):
    """The usual data message of a channel.

    Attributes:
        kind: "tick", "quote" or "book".
        is_newest_first: the order of a message's trades.
        depth: the number of levels to which an update cuts its book; 0 for none.
        is_linked: an update names no predecessor, and follows the last one of its connection.
    """

    kind: str
    root: LayoutNode
    is_newest_first: bool = False
    depth: int = 0
    is_linked: bool = False

    def renamed(self, moves: Mapping[KeyPath, KeyPath]) -> MessageLayout | None:
        """Return it for messages in which values have new keys; None unless each value stays in its object."""
        for old, new in moves.items():
            is_inside_another = any(old[:length] in moves for length in range(1, len(old)))
            if old[:-1] != new[:-1] or is_inside_another or any(key.isdecimal() for key in (*old, *new)):
                return None
        waiting = dict(moves)
        root = _renamed(self.root, (), waiting)
        return None if waiting or _has_equal_keys(root) else self._replace(root=root)


def constant_node(value: str | int) -> LayoutNode:
    """Return the node of a value that must be exactly this."""
    return LayoutNode("constant", (msgspec.json.encode(value).decode(),))


def object_node(**members: LayoutNode | str) -> LayoutNode:
    """Return an object, for an adapter without a declaration. A member may be given by its form alone."""
    nodes = {key: LayoutNode(one, ("", "")) if isinstance(one, str) else one for key, one in members.items()}
    return LayoutNode("object", children=tuple(node._replace(key=key) for key, node in nodes.items()))


def _renamed(node: LayoutNode, path: KeyPath, waiting: dict[KeyPath, KeyPath]) -> LayoutNode:
    """Return a tree with new keys, and remove the moves that it has made."""
    if node.form not in ("object", "rows"):
        return node
    children = []
    for child in node.children:
        own = (*path, child.key) if node.form == "object" else path
        inner = _renamed(child, own, waiting)
        if node.form == "object" and (new := waiting.pop(own, None)):
            # A message without the new key is read by the old one, which is left to Python.
            inner = inner._replace(key=new[-1], is_optional=False)
        children.append(inner)
    return node._replace(children=tuple(children))


def _has_equal_keys(node: LayoutNode) -> bool:
    has_own = node.form == "object" and len({child.key for child in node.children}) < len(node.children)
    return has_own or any(map(_has_equal_keys, node.children))
