"""The platform's running and waiting fetches."""
