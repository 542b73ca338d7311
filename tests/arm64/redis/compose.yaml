# One arm64 Redis server that flushes every write, so it must pass. Run it with ../with-guests.sh.

x-mvm-ci:
  memory_mib: 256
  workload: { kind: register, client: redis, port: 6379 }

services:
  redis:
    image: archive:${ARM64_FILES:?run this with ../with-guests.sh}/redis.tar
    platform: linux/arm64
    working_dir: /data
    command: /usr/bin/redis-server --protected-mode no --appendonly yes --appendfsync always
