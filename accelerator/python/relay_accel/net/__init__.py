"""Reliable UDP on Aeron's wire protocol without a media driver, and nbmq's datagram sockets.

Addresses are ``"host:port"``, times are seconds. Nothing is encrypted or authenticated: use trusted networks only.
"""

from __future__ import annotations

from relay_accel._net import PrefixFilter
from relay_accel.net.endpoint import Event
from relay_accel.net.publication import Publication, PublicationState
from relay_accel.net.sockets import Dealer, Dish, Radio, SafeDealer, SocketOptions
from relay_accel.net.subscription import ImageState, LossError, Subscription, SubscriptionState

__all__ = [
    "Dealer",
    "Dish",
    "Event",
    "ImageState",
    "LossError",
    "PrefixFilter",
    "Publication",
    "PublicationState",
    "Radio",
    "SafeDealer",
    "SocketOptions",
    "Subscription",
    "SubscriptionState",
]
