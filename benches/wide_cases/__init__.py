"""The rows of `benches/wide`."""
