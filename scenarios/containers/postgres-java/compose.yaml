# Without a script or a workload, both services must become healthy, also after a power loss. The expected verdict is "passed".

services:
  database:
    image: ${REGISTRY:?run this with ../with-registry.sh}/postgres:debian
    environment: { POSTGRES_PASSWORD: example }
    healthcheck:
      # Over TCP, so that it needs the password that initdb read.
      test: PGPASSWORD=$$POSTGRES_PASSWORD psql --host database --username postgres --command 'select 1'
      interval: 2s
      start_period: 60s

  # It exits if the database does not listen yet.
  web:
    image: ${REGISTRY}/java:debian
    environment: { DATABASE_HOST: database }
    depends_on:
      database: { condition: service_healthy }
    healthcheck:
      test: [CMD, bash, -c, "exec 3<>/dev/tcp/127.0.0.1/8080 && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && grep '^start [1-9]' <&3"]
      interval: 2s
      start_period: 60s
