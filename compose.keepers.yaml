# Three keeperd in ZooKeeper's place, and three kvd. Clients reach the nodes at 127.0.0.1:5000, :5001 and :5002.
#
#   docker build -t quorumkv:local .          # or `just image`, where no registry can be reached
#   docker compose -f compose.keepers.yaml up -d

x-keeperd: &keeperd
  image: ${KVD_IMAGE:-quorumkv:local}
  entrypoint: [keeperd]
  restart: unless-stopped
  healthcheck:
    # The server says its mode only once it belongs to a quorum.
    test: echo srvr | nc -w 2 127.0.0.1 2181 | grep -q ^Mode
    interval: 5s
    timeout: 3s
    retries: 12

x-keeperd-environment: &keeperd-environment
  # The same list as in ZooKeeper's ZOO_SERVERS.
  KEEPERD_SERVERS: server.1=keeper1:2888:3888;2181 server.2=keeper2:2888:3888;2181 server.3=keeper3:2888:3888;2181
  KEEPERD_TICK_TIME: 1s
  # Inside the network of these containers only.
  KEEPERD_HOST: 0.0.0.0
  KEEPERD_INSECURE: "true"
  KEEPERD_DATA_DIR: /data

x-kvd: &kvd
  image: ${KVD_IMAGE:-quorumkv:local}
  restart: unless-stopped
  environment:
    # Inside the network of these containers; the published ports below are on loopback only.
    KVD_HOST: 0.0.0.0
    KVD_INSECURE: "true"
    # Docker hands connections on from an address of its own, so `kvctl kill-leader` on this machine seems remote.
    KVD_ALLOW_REMOTE_KILL: "true"
    KVD_PORT: 5000
    KVD_ADMIN_PORT: 5080
    KVD_DATA_DIR: /data
    KVD_CLUSTER_SIZE: 3
    KVD_ZOOKEEPER: keeper1:2181,keeper2:2181,keeper3:2181
    # For `docker compose exec kv1 kvctl`, where the published ports do not exist.
    KVCTL_ENDPOINTS: kv1:5000,kv2:5000,kv3:5000
  depends_on: [keeper1, keeper2, keeper3]
  healthcheck:
    test: wget -q -O /dev/null http://127.0.0.1:5080/health/ready
    interval: 5s
    timeout: 3s
    retries: 12

services:
  keeper1:
    <<: *keeperd
    environment: {<<: *keeperd-environment, KEEPERD_ID: 1}
    volumes: ["keeper1-data:/data"]
  keeper2:
    <<: *keeperd
    environment: {<<: *keeperd-environment, KEEPERD_ID: 2}
    volumes: ["keeper2-data:/data"]
  keeper3:
    <<: *keeperd
    environment: {<<: *keeperd-environment, KEEPERD_ID: 3}
    volumes: ["keeper3-data:/data"]

  kv1:
    <<: *kvd
    command: [--advertise, "kv1:5000"]
    ports: ["127.0.0.1:5000:5000"]
    volumes: ["kv1-data:/data"]
  kv2:
    <<: *kvd
    command: [--advertise, "kv2:5000"]
    ports: ["127.0.0.1:5001:5000"]
    volumes: ["kv2-data:/data"]
  kv3:
    <<: *kvd
    command: [--advertise, "kv3:5000"]
    ports: ["127.0.0.1:5002:5000"]
    volumes: ["kv3-data:/data"]

volumes:
  keeper1-data:
  keeper2-data:
  keeper3-data:
  kv1-data:
  kv2-data:
  kv3-data:
