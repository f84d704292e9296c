"""The workloads of `operator_mistakes`."""
