apiVersion: v2
name: raft-dm
description: A highly available cluster for MySQL migrations
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.25.0-0"
