"""The protocols of declared exchanges, without settings or a host."""

from functools import partial

from ingestors.exchanges.declared.forms import forms_of
from ingestors.exchanges.declared.layout import layout_of
from ingestors.exchanges.declared.protocol import DeclaredProtocol
from ingestors.exchanges.registry import definition_of


def protocol_maker(exchange, kind, segment=None):
    """Return ``make_protocol`` of a kind's first feed, by default in the first segment that has one."""
    segments = [one for name, one in definition_of(exchange).declarations.items() if segment in (None, name)]
    forms = next(forms_of(feed, one) for one in segments for feed in one.feeds if feed.kind == kind)
    return partial(DeclaredProtocol, forms)


def lane_layout(exchange, kind):
    """Return the accelerator's dialect for the messages of :func:`protocol_maker`."""
    return layout_of(protocol_maker(exchange, kind)().forms)
