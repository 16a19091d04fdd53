apiVersion: v2
name: keyquorum
description: A Raft-replicated store of per-session JWT signing keys
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.30.0-0"
