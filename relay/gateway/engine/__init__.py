"""The gateway's routing logic: messages in, commands out, no I/O."""
