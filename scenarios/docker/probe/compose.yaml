# Docker Compose and mvm-ci both run this file.
name: probe

services:
  # All defaults, and a name that is not a valid host name.
  plain_one:
    image: ${PROBE_IMAGE}

  tuned:
    image: ${PROBE_IMAGE}
    command: one "two words" $$three
    container_name: custom
    hostname: inner
    domainname: example.test
    user: app
    group_add: ["500"]
    working_dir: /new/folder
    environment: { OVERRIDDEN: file, EMPTY: "", OF_IMAGE: }
    init: true
    tty: true
    read_only: true
    stop_signal: SIGHUP
    mem_limit: 256m
    cpus: 0.75
    shm_size: 32m
    ulimits: { nofile: { soft: 2000, hard: 3000 }, memlock: -1 }
    sysctls: { net.core.somaxconn: 777 }
    extra_hosts: ["extra:10.9.0.99"]
    tmpfs: [/run, /cache, "/scratch:size=8m,mode=1777"]
    volumes: [data:/store, ./site:/site:ro]
    secrets: [word]
    # Frequent checks would saturate an emulated Docker host.
    healthcheck:
      test: sh /bin/probe.sh check
      start_period: 1h
      start_interval: 30s
      interval: 1h
      timeout: 10m
    networks:
      back: { ipv4_address: 10.9.0.50 }
      default: { aliases: [alias] }

  # A user that the image lacks, on a network that plain_one is not on.
  apart:
    image: ${PROBE_IMAGE}
    user: "1234"
    stdin_open: true
    deploy: { resources: { limits: { memory: 128m, cpus: "1" } } }
    volumes: [{ type: volume, target: /store, volume: { nocopy: true } }]
    networks: [back]

volumes: { data: {} }
secrets: { word: { file: site/page } }
networks: { back: { ipam: { config: [{ subnet: 10.9.0.0/24, gateway: 10.9.0.9 }] } } }
