"""The manager's part of live feeds: demand, handovers, and repairs of clients' losses."""
