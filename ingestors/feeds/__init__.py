"""Live feeds: they read the exchanges' sockets, and publish and log the messages."""
