# Clients use three etcd members as registers under all faults. The expected verdict is "passed". The image has no shell.

x-mvm-ci:
  memory_mib: 384
  workload: { kind: register, client: etcd, port: 2379, servers: [etcd1, etcd2, etcd3] }
  faults: { kinds: [all] }

x-member: &member
  image: ${REGISTRY:?run this with ../with-registry.sh}/etcd:debian
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 5s
    retries: 12

x-settings: &settings
  ETCD_DATA_DIR: /data/etcd
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

services:
  etcd1:
    <<: *member
    volumes: [data1:/data]
    environment:
      <<: *settings
      ETCD_NAME: etcd1
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380

  etcd2:
    <<: *member
    volumes: [data2:/data]
    environment:
      <<: *settings
      ETCD_NAME: etcd2
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380

  etcd3:
    <<: *member
    volumes: [data3:/data]
    environment:
      <<: *settings
      ETCD_NAME: etcd3
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380

  # It exits after one write, and is no server of the workload.
  seed:
    image: ${REGISTRY}/etcd:debian
    command: [etcdctl, --endpoints, "http://etcd1:2379", --command-timeout, 60s, put, seeded, "yes"]
    depends_on:
      etcd1: { condition: service_healthy }
    x-mvm-ci: { one_shot: true, memory_mib: 256 }

volumes:
  data1:
  data2:
  data3:
