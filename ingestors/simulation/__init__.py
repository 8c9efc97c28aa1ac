"""The simulated exchange: a seeded or a replayed market, served in each exchange's REST and WebSocket formats."""
