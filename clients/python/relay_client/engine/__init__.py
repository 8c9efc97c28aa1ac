"""The client's state machines: messages and timer calls in, commands out; no socket, clock or thread."""
