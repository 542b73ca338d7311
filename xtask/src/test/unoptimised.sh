#!/usr/bin/env bash
# Cargo calls this in the compiler's place while `cargo xtask test` builds. Test programs are compiled without optimisation, in a
# third of the time. A profile cannot say that: it would also apply to the package's library, which guests run.
#
# It needs bash: dash drops variables such as CARGO_BIN_EXE_mvm-ci.
case ${CARGO_PKG_NAME-} in
# Their tests simulate and search, and would lose more time than the compiler saves.
mvm-check-core | mvm-queue-core | mvm-store-core | mvm-yardstick) exec "$@" ;;
esac
if [[ " $* " == *" --test "* && " $* " == *" opt-level=s "* ]]; then
    exec "$@" -C opt-level=0
fi
exec "$@"
