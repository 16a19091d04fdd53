# Extends compose.yml for `make chaos SCENARIO=upgrade`. Each node starts a link that the run points at either build.

x-builds: &builds ["../../bin/_builds:/builds:ro"]

services:
  node1: {entrypoint: [/builds/node1/keyquorum], volumes: *builds}
  node2: {entrypoint: [/builds/node2/keyquorum], volumes: *builds}
  node3: {entrypoint: [/builds/node3/keyquorum], volumes: *builds}
  node4: {entrypoint: [/builds/node4/keyquorum], volumes: *builds}
  node5: {entrypoint: [/builds/node5/keyquorum], volumes: *builds}
  replica: {entrypoint: [/builds/replica/keyquorum], volumes: *builds}
  chaos: {volumes: ["../../bin/_builds:/builds"]}
