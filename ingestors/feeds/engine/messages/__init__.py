"""The stages of a feed without consecutive ids: ordering, joiner, numbering, and the doubt that withholds a state."""
