"""WebSocket connections: which feeds share one, and when to reconnect."""
