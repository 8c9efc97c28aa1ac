"""The whole collector on a virtual clock; see README.md."""
