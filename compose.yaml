# Three ZooKeepers and three kvd. Clients reach the nodes at 127.0.0.1:5000, :5001 and :5002.
#
#   docker build -t quorumkv:local .          # or `just image`, where no registry can be reached
#   docker compose up -d                      # or docker-compose 1.29
#
# Where no registry can be reached, `just zookeeper-image` builds an image to use instead:
#   ZOOKEEPER_IMAGE=quorumkv-zookeeper:local docker compose up -d

x-zookeeper: &zookeeper
  image: ${ZOOKEEPER_IMAGE:-zookeeper:3.9}
  restart: unless-stopped
  healthcheck:
    # The server says its mode only once it belongs to a quorum.
    test: echo srvr | nc -w 2 127.0.0.1 2181 | grep -q ^Mode
    interval: 5s
    timeout: 3s
    retries: 12

x-zookeeper-environment: &zookeeper-environment
  ZOO_SERVERS: server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181
  ZOO_TICK_TIME: 1000
  ZOO_ADMINSERVER_ENABLED: "false"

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
    KVD_ZOOKEEPER: zk1:2181,zk2:2181,zk3:2181
    # For `docker compose exec kv1 kvctl`, where the published ports do not exist.
    KVCTL_ENDPOINTS: kv1:5000,kv2:5000,kv3:5000
  # A node keeps trying until ZooKeeper answers, so it need not wait for it to be healthy.
  depends_on: [zk1, zk2, zk3]
  healthcheck:
    test: wget -q -O /dev/null http://127.0.0.1:5080/health/ready
    interval: 5s
    timeout: 3s
    retries: 12

services:
  zk1:
    <<: *zookeeper
    environment: {<<: *zookeeper-environment, ZOO_MY_ID: 1}
    volumes: ["zk1-data:/data", "zk1-log:/datalog"]
  zk2:
    <<: *zookeeper
    environment: {<<: *zookeeper-environment, ZOO_MY_ID: 2}
    volumes: ["zk2-data:/data", "zk2-log:/datalog"]
  zk3:
    <<: *zookeeper
    environment: {<<: *zookeeper-environment, ZOO_MY_ID: 3}
    volumes: ["zk3-data:/data", "zk3-log:/datalog"]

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
  zk1-data:
  zk1-log:
  zk2-data:
  zk2-log:
  zk3-data:
  zk3-log:
  kv1-data:
  kv2-data:
  kv3-data:
