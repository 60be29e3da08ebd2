apiVersion: v2
name: connect-node
description: A group of connect-node workers, which replace Kafka Connect's Java workers
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.27.0-0"
