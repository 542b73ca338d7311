#!/bin/bash
# Starts as root, hands the volume to the user postgres, and continues as that user. The first start creates the database.
set -eu
if [ "$1" != postgres ]; then exec "$@"; fi

if [ "$(id -u)" = 0 ]; then
    install -d -o postgres -g postgres -m 700 "$PGDATA"
    install -d -o postgres -g postgres /var/run/postgresql
    exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi

if [ ! -s "$PGDATA/PG_VERSION" ]; then
    initdb --auth-local=trust --auth-host=scram-sha-256 --pwfile=<(echo "${POSTGRES_PASSWORD:?}")
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    sync "$PGDATA/pg_hba.conf"
fi
exec "$@" -c 'listen_addresses=*' -c jit=off
