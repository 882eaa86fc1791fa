apiVersion: v2
name: millstream
description: A Kafka-compatible streaming data platform in one binary.
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.28.0-0"
