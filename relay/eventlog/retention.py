"""Topic retention, and how a job keeps the broker from deleting records that it has not stored yet.

A broker deletes by age alone. So a job that stores a topic *holds* it: it adds the very large ``HELD_MS`` to the
topic's ``retention.ms``, and deletes the records itself. Subtracting ``HELD_MS`` gives the configured retention again,
whoever has set it.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import structlog
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from relay.eventlog.port import HELD_MS, TopicSpec, is_held

__all__ = ["configured_retention_ms", "read_retention", "retention_config", "update_retention"]

_SEGMENTS_PER_RETENTION = 7
_SEGMENT_MS_MIN = 600_000
_LOG = structlog.get_logger(__name__)


def configured_retention_ms(retention_ms: int) -> int:
    """Return how long a topic with this ``retention.ms`` keeps stored records; -1 is forever."""
    return retention_ms - HELD_MS if is_held(retention_ms) else retention_ms


def retention_config(keep_ms: int, *, holds: bool) -> dict[str, str]:
    """Return a topic's settings."""
    if not (holds and 0 <= keep_ms < HELD_MS):
        return {"retention.ms": str(keep_ms)}
    # Close segments regularly, because deleting records frees disk space only in closed segments.
    segment_ms = max(keep_ms // _SEGMENTS_PER_RETENTION, _SEGMENT_MS_MIN)
    return {"retention.ms": str(HELD_MS + keep_ms), "segment.ms": str(segment_ms)}


def read_retention(admin: AdminClient, names: Sequence[str], *, timeout_s: float) -> dict[str, int]:
    """Return the ``retention.ms`` of topics.

    Raises:
        KafkaException: the broker refuses, or does not answer.
    """
    resources = [ConfigResource(ResourceType.TOPIC, name) for name in names]
    described = admin.describe_configs(resources, request_timeout=timeout_s)
    return {resource.name: int(done.result()["retention.ms"].value) for resource, done in described.items()}


def update_retention(
    admin: AdminClient, topics: Sequence[TopicSpec], *, held: Collection[str], timeout_s: float
) -> None:
    """Apply the configured retention, and suspend the broker's deletion by age for the topics in ``held``.

    A refusal is only logged, because the jobs work without these changes.
    """
    concerned = {topic.name: topic for topic in topics if topic.updates_retention or topic.name in held}
    if not concerned:
        return
    try:
        changes = []
        for name, found_ms in read_retention(admin, list(concerned), timeout_s=timeout_s).items():
            topic = concerned[name]
            keep_ms = topic.retention_ms if topic.updates_retention else configured_retention_ms(found_ms)
            # Keep the broker's deletion suspended if it is already: a job in another process may rely on that.
            config = retention_config(keep_ms, holds=name in held or is_held(found_ms))
            if config["retention.ms"] != str(found_ms):
                changes.append(_config_change(name, config))
        if changes:
            for done in admin.incremental_alter_configs(changes, request_timeout=timeout_s).values():
                done.result()
    except KafkaException as error:
        advice = "the broker deletes by its own retention.ms, also what is not stored; allow the jobs to change it"
        _LOG.error("retention_not_set", topics=sorted(concerned), error=f"{error.args[0].str()}; {advice}")


def _config_change(name: str, config: Mapping[str, str]) -> ConfigResource:
    entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in config.items()]
    return ConfigResource(ResourceType.TOPIC, name, incremental_configs=entries)
