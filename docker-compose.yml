# A cluster of three nodes and a gateway on one machine: `docker compose up --build`, or `make up`, which uses the
# binary that this machine built. See docs/guides/docker-compose.md. In production, each node belongs on a machine of its own.

x-hardened: &hardened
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
  command:
    - serve
    - --data-dir=/data
    - --keyring=/secrets/keyring
    - --tls-cert=/secrets/tls.crt
    - --tls-key=/secrets/tls.key
    - --tls-ca=/secrets/ca.crt
    - --listen=0.0.0.0:7400
    - --probe-listen=0.0.0.0:7403
    - --join=node1.peers:7402,node2.peers:7402,node3.peers:7402
    - --audit-keep=${AUDIT_KEEP:-0} # files of 64 MiB; 0 keeps all (docs/operating/audit-retention.md)
  healthcheck:
    test: [CMD, /keyquorum, health, "--addr=http://127.0.0.1:7403", --timeout=3s]
    interval: 2s
    timeout: 5s
    retries: 3
    start_period: 60s
  restart: unless-stopped
  # More than a node takes to finish what is in flight and hand leadership over.
  stop_grace_period: 30s
  depends_on:
    setup: {condition: service_completed_successfully}

x-operator: &operator
  <<: *hardened
  environment:
    KEYQUORUM_ADDR: node1:7400,node2:7400,node3:7400
    KEYQUORUM_TLS_CA: /operator/ca.crt
    KEYQUORUM_TLS_CERT: /operator/tls.crt
    KEYQUORUM_TLS_KEY: /operator/tls.key
  networks: [clients]
  volumes: ["operator:/operator:ro"]

services:
  # Makes a CA, the master keyring, and what each node, the gateway and an operator need, unless it is there. Every key of every user is
  # sealed with the keyring: back the volume "root" up.
  setup:
    <<: *hardened
    build:
      context: .
      args:
        VERSION: ${VERSION:-unknown}
    command:
      - setup
      - --if-missing
      - /setup
      - --node=node1=node1,node1.peers,localhost,127.0.0.1
      - --node=node2=node2,node2.peers,localhost,127.0.0.1
      - --node=node3=node3,node3.peers,localhost,127.0.0.1
      - --client=gateway=verifier,refresher
    network_mode: none
    volumes:
      - root:/setup/root
      - node1-secrets:/setup/node1
      - node2-secrets:/setup/node2
      - node3-secrets:/setup/node3
      - operator:/setup/operator
      - gateway-secrets:/setup/gateway

  # Founds the cluster at node1, unless that was done, and waits until all vote.
  founder:
    <<: *operator
    command: [init, --wait=60s]
    depends_on: [node1]

  # An operator's command line: docker compose run --rm cli issue ada. It asks each member for itself, at its address among the nodes.
  cli:
    <<: *operator
    networks: [clients, peers]
    profiles: [cli]

  # Authenticates requests for proxies in the network "clients", at gateway:7480. That port has no TLS, and whoever
  # reaches it can test tokens: do not publish it.
  gateway:
    <<: *node
    command:
      - gateway
      - --listen=0.0.0.0:7480
      - --listen-beyond-loopback
      - --refresh
      - --probe-listen=0.0.0.0:7403
      - --addr=node1:7400,node2:7400,node3:7400
      - --tls-cert=/secrets/tls.crt
      - --tls-key=/secrets/tls.key
      - --tls-ca=/secrets/ca.crt
    networks: [clients]
    volumes: ["gateway-secrets:/secrets:ro"]

  # Raft and gossip listen on the nodes' own network alone.
  node1:
    <<: *node
    environment:
      KEYQUORUM_NAME: node1
      KEYQUORUM_ADVERTISE: node1.peers
      KEYQUORUM_RAFT_LISTEN: node1.peers:7401
      KEYQUORUM_GOSSIP_LISTEN: node1.peers:7402
    networks: {clients: {}, peers: {aliases: [node1.peers]}}
    ports: ["127.0.0.1:${NODE1_PORT:-7400}:7400"]
    volumes: ["node1:/data", "node1-secrets:/secrets:ro"]

  node2:
    <<: *node
    environment:
      KEYQUORUM_NAME: node2
      KEYQUORUM_ADVERTISE: node2.peers
      KEYQUORUM_RAFT_LISTEN: node2.peers:7401
      KEYQUORUM_GOSSIP_LISTEN: node2.peers:7402
    networks: {clients: {}, peers: {aliases: [node2.peers]}}
    ports: ["127.0.0.1:${NODE2_PORT:-7410}:7400"]
    volumes: ["node2:/data", "node2-secrets:/secrets:ro"]

  node3:
    <<: *node
    environment:
      KEYQUORUM_NAME: node3
      KEYQUORUM_ADVERTISE: node3.peers
      KEYQUORUM_RAFT_LISTEN: node3.peers:7401
      KEYQUORUM_GOSSIP_LISTEN: node3.peers:7402
    networks: {clients: {}, peers: {aliases: [node3.peers]}}
    ports: ["127.0.0.1:${NODE3_PORT:-7420}:7400"]
    volumes: ["node3:/data", "node3-secrets:/secrets:ro"]

networks:
  # Between the nodes: no way in from outside, and none out.
  peers: {internal: true}
  # Where an application's own containers join, to reach gateway:7480 and node1:7400 to node3:7400.
  clients: {}

volumes:
  root: {}
  operator: {}
  gateway-secrets: {}
  node1-secrets: {}
  node2-secrets: {}
  node3-secrets: {}
  node1: {}
  node2: {}
  node3: {}
