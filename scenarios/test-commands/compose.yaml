# A log with a backup, and a client that has only test commands. Run build.sh first.
#
# The expected verdict is "passed". With BUG=1 in the environment, a hunt fails.

x-mvm-ci:
  memory_mib: 256

services:
  primary:
    image: oci:build:server
    command: /server/primary
    environment: { BUG: "${BUG:-}" }
    init: true
  backup:
    image: oci:build:server
    command: httpd -f -h /server
    init: true
  client:
    image: oci:build:client
    command: /opt/antithesis/test/v1/log/helper_entrypoint
    init: true
