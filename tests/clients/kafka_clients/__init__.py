"""The suites that run Kafka's clients."""
