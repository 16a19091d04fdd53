# A cluster to be broken, and the program that does it. docs/operating/chaos.md says how to run it, with make or with docker alone.

# Only what has this label is removed at the end.
x-created: &created
  labels: {keyquorum.chaos.cluster: "true"}

x-hardened: &hardened
  <<: *created
  image: ${KEYQUORUM_IMAGE:-keyquorum}
  pull_policy: never # the service "setup" builds it
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

x-node: &node
  <<: *hardened
  healthcheck:
    test: [CMD, /keyquorum, health, "--addr=http://127.0.0.1:7403", --timeout=3s]
    interval: 5s
    timeout: 5s
    start_period: 60s
  restart: unless-stopped
  stop_grace_period: 30s
  depends_on:
    setup: {condition: service_completed_successfully}

# What all nodes have in common; KEYQUORUM_NAME, _ADVERTISE and _REGION are their own.
x-settings: &settings
  KEYQUORUM_DATA_DIR: /data
  KEYQUORUM_LISTEN: 0.0.0.0:7400
  KEYQUORUM_RAFT_LISTEN: 0.0.0.0:7401
  KEYQUORUM_GOSSIP_LISTEN: 0.0.0.0:7402
  KEYQUORUM_PROBE_LISTEN: 0.0.0.0:7403
  # The cluster ages within seconds: nodes restart from snapshots, and a long outage outlasts the leader's log.
  KEYQUORUM_SNAPSHOT_INTERVAL: 5s
  KEYQUORUM_SNAPSHOT_THRESHOLD: "128"
  KEYQUORUM_TRAILING_LOGS: "256"
  KEYQUORUM_JOIN: node1.peers:7402,node2.peers:7402,node3.peers:7402,node4.peers:7402,node5.peers:7402

services:
  # Makes the CA, the master keyring, and a folder for each node and for the operator. All are in one volume, as the cluster lives for
  # minutes: in a real one, each node has its own folder alone.
  setup:
    <<: *hardened
    build: {context: ../..}
    command:
      - setup
      - --if-missing
      - /secrets
      - --node=node1=node1.peers,node1
      - --node=node2=node2.peers,node2
      - --node=node3=node3.peers,node3
      - --node=node4=node4.peers,node4
      - --node=node5=node5.peers,node5
      - --node=replica=replica.peers,replica
    network_mode: none
    volumes: ["secrets:/secrets"]

  founder:
    <<: *hardened
    command: [init, --wait=120s, wanted-voters=5]
    environment:
      KEYQUORUM_ADDR: node1:7400,node2:7400,node3:7400,node4:7400,node5:7400,replica:7400
      KEYQUORUM_TLS_CA: /secrets/operator/ca.crt
      KEYQUORUM_TLS_CERT: /secrets/operator/tls.crt
      KEYQUORUM_TLS_KEY: /secrets/operator/tls.key
    networks: [clients]
    volumes: ["secrets:/secrets:ro"]
    depends_on: [node1, node2, node3, node4, node5, replica]

  node1:
    <<: *node
    command: [serve, --keyring=/secrets/node1/keyring, --tls-cert=/secrets/node1/tls.crt, --tls-key=/secrets/node1/tls.key, --tls-ca=/secrets/node1/ca.crt]
    environment: {<<: *settings, KEYQUORUM_NAME: node1, KEYQUORUM_ADVERTISE: node1.peers, KEYQUORUM_REGION: eu}
    networks: {clients: {}, peers: {aliases: [node1.peers]}}
    volumes: ["node1:/data", "secrets:/secrets:ro"]

  node2:
    <<: *node
    command: [serve, --keyring=/secrets/node2/keyring, --tls-cert=/secrets/node2/tls.crt, --tls-key=/secrets/node2/tls.key, --tls-ca=/secrets/node2/ca.crt]
    environment: {<<: *settings, KEYQUORUM_NAME: node2, KEYQUORUM_ADVERTISE: node2.peers, KEYQUORUM_REGION: eu}
    networks: {clients: {}, peers: {aliases: [node2.peers]}}
    volumes: ["node2:/data", "secrets:/secrets:ro"]

  node3:
    <<: *node
    command: [serve, --keyring=/secrets/node3/keyring, --tls-cert=/secrets/node3/tls.crt, --tls-key=/secrets/node3/tls.key, --tls-ca=/secrets/node3/ca.crt]
    environment: {<<: *settings, KEYQUORUM_NAME: node3, KEYQUORUM_ADVERTISE: node3.peers, KEYQUORUM_REGION: us}
    networks: {clients: {}, peers: {aliases: [node3.peers]}}
    volumes: ["node3:/data", "secrets:/secrets:ro"]

  node4:
    <<: *node
    command: [serve, --keyring=/secrets/node4/keyring, --tls-cert=/secrets/node4/tls.crt, --tls-key=/secrets/node4/tls.key, --tls-ca=/secrets/node4/ca.crt]
    environment: {<<: *settings, KEYQUORUM_NAME: node4, KEYQUORUM_ADVERTISE: node4.peers, KEYQUORUM_REGION: us}
    networks: {clients: {}, peers: {aliases: [node4.peers]}}
    volumes: ["node4:/data", "secrets:/secrets:ro"]

  node5:
    <<: *node
    command: [serve, --keyring=/secrets/node5/keyring, --tls-cert=/secrets/node5/tls.crt, --tls-key=/secrets/node5/tls.key, --tls-ca=/secrets/node5/ca.crt]
    environment: {<<: *settings, KEYQUORUM_NAME: node5, KEYQUORUM_ADVERTISE: node5.peers, KEYQUORUM_REGION: asia}
    networks: {clients: {}, peers: {aliases: [node5.peers]}}
    volumes: ["node5:/data", "secrets:/secrets:ro"]

  replica:
    <<: *node
    command: [serve, --keyring=/secrets/replica/keyring, --tls-cert=/secrets/replica/tls.crt, --tls-key=/secrets/replica/tls.key, --tls-ca=/secrets/replica/ca.crt, --replica]
    environment: {<<: *settings, KEYQUORUM_NAME: replica, KEYQUORUM_ADVERTISE: replica.peers, KEYQUORUM_REGION: asia}
    networks: {clients: {}, peers: {aliases: [replica.peers]}}
    volumes: ["replica:/data", "secrets:/secrets:ro"]

  # The engine's socket is root on the machine: only this program has it, and it touches only containers of its project.
  chaos:
    <<: *created
    image: ${CHAOS_IMAGE:-keyquorum-chaos}
    build: {context: ../.., dockerfile: test/chaos/Dockerfile}
    user: "0:0"
    read_only: true
    cap_drop: [ALL]
    cap_add: [DAC_OVERRIDE] # to read the operator's files, and to write the report into a folder of yours
    security_opt: ["no-new-privileges:true", "label=disable"]
    tmpfs: [/tmp]
    stop_grace_period: 1m # for calls that are under way, and for the report
    command: [--operator=/secrets/operator]
    environment: [DURATION, SEED, FAULTS, SCENARIO, ALL, PLANTED]
    networks: [clients]
    volumes:
      - ${DOCKER_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock
      - ${REPORT:-../../bin/chaos}:/report
      - secrets:/secrets:ro
    depends_on: [founder]

networks:
  peers: {<<: *created, internal: true}
  clients: *created

volumes:
  secrets: *created
  node1: *created
  node2: *created
  node3: *created
  node4: *created
  node5: *created
  # A disk in memory is small enough to be filled.
  replica: {<<: *created, driver_opts: {type: tmpfs, device: tmpfs, o: "size=64m,uid=65532,gid=65532,mode=0700"}}
