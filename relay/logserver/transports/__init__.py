"""The optional transports. Each is a client of the Kafka server, which alone checks logins and permissions."""
