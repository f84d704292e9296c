"""The suites that operate a cluster."""
