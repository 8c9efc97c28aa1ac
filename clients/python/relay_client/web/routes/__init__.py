"""The endpoints of the HTTP and WebSocket API."""
