"""The HTTP and WebSocket servers of the simulated exchange."""
