"""The logic that the manager's features share. It takes messages and the time, and returns commands. No I/O."""
