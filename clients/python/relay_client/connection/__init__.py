"""The connection to the gateway: its thread, sockets and shared memory."""
