"""Simulated order books: the model, recordings, and how they go out on the sockets."""
