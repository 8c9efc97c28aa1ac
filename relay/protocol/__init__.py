"""The wire contract that every process shares. It uses no socket, clock, thread, file or environment."""
