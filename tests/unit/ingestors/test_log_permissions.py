"""With keys, the ingestor may write the log topics that it needs, and no others."""

from relay.access.admin import PARTS
from relay.eventlog import CONTROL_TOPIC, TRIGGER_TOPIC, platform_topics


def test_the_ingestor_may_write_every_topic_of_market_data():
    _, permissions = PARTS["ingestor"]
    names = {topic.name for topic in platform_topics(prefix="", partitions=1, retention_hours=1)}
    denied = {name for name in names if not permissions.allows("send_messages", topic=name)}
    assert denied == {CONTROL_TOPIC, TRIGGER_TOPIC}
