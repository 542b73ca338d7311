# A cluster of three nodes on one host, from the image that `cargo xtask package --container` makes:
#
#   podman load -i mvm-ci-VERSION-container.tar        # or docker load
#   printf 'SECRET_RAFT=%s\nSECRET_STORE=%s\n' "$(openssl rand -hex 32)" "$(openssl rand -hex 32)" > .env
#   podman compose up -d                               # or docker compose
#   export MVM_CI_SERVER=http://127.0.0.1:3020,http://127.0.0.1:3021,http://127.0.0.1:3022
#   mvm-ci cluster status
#   mvm-ci job submit --follow -- uname -a
#
# The client needs all three addresses, because the nodes' names resolve only in the containers.
# Only this host and these containers reach the nodes, so tokens are off; docs/security.md covers access from other hosts.

x-node: &node
  image: localhost/mvm-ci:latest
  pull_policy: never
  # Reaps the processes that jobs leave behind.
  init: true
  restart: unless-stopped
  healthcheck:
    # Any node that would serve a change now. The cluster forms when all three are up.
    test: ["CMD", "python3", "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1:3020/ready', timeout=5)"]
    interval: 10s
    timeout: 10s
    start_period: 30s

x-environment: &environment
  MVM_CI_MEMBERS: 1=node1,2=node2,3=node3
  MVM_CI_SECRET_RAFT: ${SECRET_RAFT:?write it to .env}
  MVM_CI_SECRET_STORE: ${SECRET_STORE:?write it to .env}
  MVM_CI_AUTH: none
  MVM_CI_SLOTS: 2

services:
  node1:
    <<: *node
    environment: { <<: *environment, MVM_CI_NODE_ID: 1 }
    ports: ["127.0.0.1:3020:3020"]
    volumes: ["node1:/var/lib/mvm-ci"]
  node2:
    <<: *node
    environment: { <<: *environment, MVM_CI_NODE_ID: 2 }
    ports: ["127.0.0.1:3021:3020"]
    volumes: ["node2:/var/lib/mvm-ci"]
  node3:
    <<: *node
    environment: { <<: *environment, MVM_CI_NODE_ID: 3 }
    ports: ["127.0.0.1:3022:3020"]
    volumes: ["node3:/var/lib/mvm-ci"]

volumes:
  node1:
  node2:
  node3:
