"""Describes a feed's usual data message to the accelerator, whose one parser reads every declared exchange.

That parser accepts only messages that the compiled template accepts, and gives them the same rows (decision 0099).
"""

from __future__ import annotations

from collections import Counter

from ingestors.exchanges.declared.declaration import DeclaredBooks, DeclaredFeed, DeclaredQuotes, DeclaredTrades
from ingestors.exchanges.declared.fields import MessageField
from ingestors.exchanges.declared.forms import DataForm, FeedForms
from ingestors.exchanges.declared.templates import TextPattern, Unread
from ingestors.exchanges.message_layout import LayoutNode, MessageLayout, constant_node
from ingestors.feeds.engine.ordering import InOrder, Latest, Rising

__all__ = ["layout_of"]

_MEMBERS_MAX = 64
_ABSENT = LayoutNode("constant", ("null",), is_optional=True)


class _InexpressibleError(Exception):
    """Each message of a template needs Python."""


def layout_of(forms: FeedForms) -> MessageLayout | None:
    """Return the layout of a feed's first form, which Python also tries first; None if lanes cannot read that."""
    feed = forms.feed
    form = forms.data[0]
    if not _has_plain_rows(form) or not _is_followed_by_lanes(feed, forms):
        return None
    try:
        root = _node(form.template.tree)
    except _InexpressibleError:
        return None
    if root.count_of("rows") > 1:
        return None
    if isinstance(feed, DeclaredBooks):
        return MessageLayout(feed.kind, root, depth=feed.update_depth, is_linked=forms.is_ordered_by_adapter)
    return MessageLayout(feed.kind, root, is_newest_first=form.channel.is_newest_first)


def _has_plain_rows(form: DataForm) -> bool:
    """Return whether a row is its market's, and has each value from one place."""
    if form.is_snapshot or form.channel.adjust is not None or form.channel.shared_as is not None:
        return False
    names = Counter[str]()
    for leaf in form.template.leaves.values():
        if isinstance(leaf, MessageField):
            names.update(leaf.names.split())
        elif isinstance(leaf, TextPattern):
            names.update(leaf.free)
    has_sides = "bids" in names or "asks" in names
    has_single_levels = not names.keys().isdisjoint({"price", "bid_price", "bid_amount", "ask_price", "ask_amount"})
    return max(names.values()) == 1 and not (has_sides and has_single_levels)


def _is_followed_by_lanes(feed: DeclaredFeed, forms: FeedForms) -> bool:
    """Return whether a lane makes every check that the feed's events and its ordering would get."""
    names = forms.data[0].template.names
    if isinstance(feed, DeclaredTrades):
        return "trade_id" in names or ("trade_number" in names and "previous" not in names)
    if isinstance(feed, DeclaredQuotes):
        return feed.ordering in (Latest, Rising, InOrder)
    if isinstance(feed, DeclaredBooks):
        return feed.checksum is None and (feed.snapshot is not None or not forms.is_ordered_by_adapter)
    return False


def _node(node: object) -> LayoutNode:
    if isinstance(node, dict):
        read = {key: child for key, child in node.items() if not isinstance(child, Unread)}
        if len(read) > _MEMBERS_MAX:
            raise _InexpressibleError
        return LayoutNode("object", children=tuple(_node(child)._replace(key=key) for key, child in read.items()))
    if isinstance(node, tuple | list):
        return LayoutNode("tuple" if isinstance(node, tuple) else "rows", children=tuple(map(_node, node)))
    if isinstance(node, Unread):
        return LayoutNode("unread")
    if isinstance(node, MessageField):
        return _field_node(node)
    if isinstance(node, TextPattern) and node.free:
        prefix, _, suffix = node.text.partition("${symbol}")
        return LayoutNode("symbol", (prefix, suffix))
    return _constant_node(node.text if isinstance(node, TextPattern) else node)


def _field_node(field: MessageField) -> LayoutNode:
    if (rule := field.lane_rule) is not None:
        return LayoutNode(rule.name, rule.texts, is_optional=field.is_optional)
    if field.is_optional:
        return _ABSENT
    raise _InexpressibleError


def _constant_node(value: object) -> LayoutNode:
    if value is None:
        return _ABSENT
    if not isinstance(value, str | int):
        raise _InexpressibleError
    return constant_node(value)
