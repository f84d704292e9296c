"""The suites that compare Raftline's requests and tools with Kafka's."""
