apiVersion: v2
name: raftline
description: A Kafka-compatible message broker that acknowledges records after a majority has fsynced them
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
