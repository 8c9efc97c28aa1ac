"""A restarted broker announces a partition's new leader epoch before it serves it. A real one does so only rarely."""

from unittest.mock import Mock

import pytest
from confluent_kafka import OFFSET_END, KafkaError, KafkaException, TopicPartition

from relay.eventlog.kafka import _offsets_at_time


def consumer_that_fails_once(code):
    answers = [KafkaException(KafkaError(code)), [TopicPartition("ticks", 0, 7)]]
    return Mock(offsets_for_times=Mock(side_effect=answers))


@pytest.mark.parametrize(
    "code", [KafkaError.UNKNOWN_LEADER_EPOCH, KafkaError.FENCED_LEADER_EPOCH, KafkaError.OFFSET_NOT_AVAILABLE]
)
def test_a_new_consumer_waits_for_the_end_of_an_election(code):
    assert _offsets_at_time(consumer_that_fails_once(code), "ticks", [0], OFFSET_END, is_new=True) == [7]


def test_an_old_consumer_fails_at_once_because_its_epoch_may_never_become_valid():
    consumer = consumer_that_fails_once(KafkaError.UNKNOWN_LEADER_EPOCH)
    with pytest.raises(KafkaException):
        _offsets_at_time(consumer, "ticks", [0], OFFSET_END, is_new=False)
