# Clients use a Redis server with two replicas as registers. Each container also runs a sentinel.
#
# The expected verdict is "failed": the master acknowledges writes before its disk or its replicas have them, so a crash or a failover loses them.

x-mvm-ci:
  memory_mib: 256
  workload: { kind: register, client: redis, port: 6379, ports: [26379] }

x-redis: &redis
  image: ${REGISTRY:?run this with ../with-registry.sh}/redis:debian
  # Sentinels promote only replicas that they know.
  healthcheck:
    test: >-
      test "$$(redis-cli -p 26379 sentinel replicas main | grep -xc runid)" -ge 2 &&
      test "$$(redis-cli -p 26379 sentinel sentinels main | grep -xc runid)" -ge 2
    interval: 5s
    retries: 12

x-replica: &replica
  <<: *redis
  environment: { REDIS_MASTER: redis1, REDIS_ROLE: replica }
  depends_on: [redis1]

services:
  redis1:
    <<: *redis
    environment: { REDIS_MASTER: redis1 }
  redis2: *replica
  redis3: *replica
