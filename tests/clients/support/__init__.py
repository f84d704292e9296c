"""The fixtures and helpers that the suites and the benchmarks share."""
