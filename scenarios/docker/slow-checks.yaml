# Gives the health checks of packaging/compose.yaml the time that they need under emulation.
services:
  node1: &node
    healthcheck: { start_period: 1h, start_interval: 1m, interval: 1h, timeout: 10m }
  node2: *node
  node3: *node
