# Three nodes and a router on one machine. See docs/deployment.md.
#
#   docker compose up --build
#   docker compose exec node1 cat /secrets/password
#   echo DISTDB_MORE_NODES=5 >> .env && docker compose up      five more nodes
name: distdb

x-environment: &environment
  DISTDB_JOIN: node1:50051,node2:50052,node3:50053
  # The certificate authority and the generated password, made by the first container that starts.
  DISTDB_SECRETS_DIR: /secrets
  DISTDB_PASSWORD: ${DISTDB_PASSWORD:-}
  # The nodes share a machine, so none can take the default of all cores and half of the memory.
  DISTDB_CORES: ${DISTDB_CORES:-1}
  DISTDB_MEMORY: ${DISTDB_MEMORY:-512MiB}

x-service: &service
  # node1 builds it. A registry's image of this name would be another program.
  image: distdb
  pull_policy: never
  # Not on-failure: a node ends with status 0 when its machine shuts down, and must come back after the reboot.
  restart: unless-stopped
  stop_grace_period: 60s
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node1:
    <<: *service
    build: .
    environment: { <<: *environment, DISTDB_NODE_ID: node1, DISTDB_PORT: "50051" }
    ports: ["8001:8000", "5433:5433", "50051:50051/udp"]
    volumes: ["node1:/data", "secrets:/secrets"]

  node2:
    <<: *service
    environment: { <<: *environment, DISTDB_NODE_ID: node2, DISTDB_PORT: "50052" }
    ports: ["8002:8000", "5434:5433", "50052:50052/udp"]
    volumes: ["node2:/data", "secrets:/secrets"]

  node3:
    <<: *service
    environment: { <<: *environment, DISTDB_NODE_ID: node3, DISTDB_PORT: "50053" }
    ports: ["8003:8000", "5435:5433", "50053:50053/udp"]
    volumes: ["node3:/data", "secrets:/secrets"]

  # Further nodes. Each takes the first directory of the volume that no other has, and its name: node4, node5 and so on. They do
  # not depend on the health of the first three, which may need them for a majority.
  node:
    <<: *service
    deploy: { replicas: "${DISTDB_MORE_NODES:-0}" }
    environment: *environment
    volumes: ["more-nodes:/data", "secrets:/secrets"]

  # For drivers outside the containers' network, which cannot reach the addresses in the partition map.
  router:
    <<: *service
    command: [router, --host, 0.0.0.0, --port, "9100", --nodes, "node1:50051,node2:50052,node3:50053"]
    environment: { DISTDB_SECRETS_DIR: /secrets }
    depends_on: [node1, node2, node3]
    healthcheck: { disable: true }
    ports: ["9100:9100/udp"]
    volumes: ["secrets:/secrets"]

volumes:
  node1:
  node2:
  node3:
  more-nodes:
  secrets:
