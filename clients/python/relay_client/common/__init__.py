"""Settings, argument checks and values that all parts of the SDK use."""
