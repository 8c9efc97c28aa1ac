"""``relay web``: the web page and its HTTP and WebSocket API, built on the SDK."""
