"""Pure logic that builds bars from ticks. Final bars do not depend on the order or batching of the input."""
