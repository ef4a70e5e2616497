apiVersion: v2
name: quorumkv
description: kvd, a replicated key-value store, with keeperd or an existing ZooKeeper, and optionally brokerd
type: application
version: 0.3.0
appVersion: 0.3.0
# The `sleep` of a preStop hook needs 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [key-value, etcd, zookeeper, kafka]
