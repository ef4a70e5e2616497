# Three kvd that run their own keepers (docs/guides/three-machines.md). Clients reach them at 127.0.0.1:5000, :5001 and :5002.
#
#   docker build -t quorumkv:local .          # or `just image`, where no registry can be reached
#   docker compose -f compose.peers.yaml up -d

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
    KVD_PEERS: kv1,kv2,kv3
    # For `docker compose exec kv1 kvctl`, where the published ports do not exist.
    KVCTL_ENDPOINTS: kv1:5000,kv2:5000,kv3:5000
  healthcheck:
    test: wget -q -O /dev/null http://127.0.0.1:5080/health/ready
    interval: 5s
    timeout: 3s
    retries: 12

services:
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
  kv1-data:
  kv2-data:
  kv3-data:
