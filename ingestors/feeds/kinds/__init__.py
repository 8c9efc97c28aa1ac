"""The feeds of each data kind: they pass a source's events through the engines' stages to an output."""
