"""A peer that leaves in the middle of a message costs that message only."""

import zmq

from relay.transport import SendOutcome, send


def test_the_message_after_an_interrupted_one_arrives():
    context = zmq.Context()
    try:
        sender, first, second = (context.socket(zmq.DEALER) for _ in range(3))
        first.bind("inproc://first")
        second.bind("inproc://second")
        sender.connect("inproc://first")

        def cut_after_one(frames):
            yield frames[0]
            sender.disconnect("inproc://first")
            yield from frames[1:]

        class Interrupted(list):
            def __getitem__(self, index):
                found = super().__getitem__(index)
                return cut_after_one(found) if isinstance(index, slice) else found

        assert send(sender, Interrupted([b"a", b"b", b"c"])) is SendOutcome.FULL
        sender.connect("inproc://second")
        assert send(sender, [b"next", b"message"]) is SendOutcome.SENT
        send(sender, [b"last"])
        assert second.recv_multipart() == [b"next", b"message"]
    finally:
        context.destroy(0)
