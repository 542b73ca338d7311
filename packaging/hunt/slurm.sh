#!/bin/sh
# Runs a hunt as a Slurm array, waits for its merge, and exits with the verdict:
#
#     SBATCH_TIMELIMIT=90 sh slurm.sh 16 tests/cluster --for 1h
#
# The nodes need mvm-ci in PATH, and must share this directory and MVM_CI_RUNS with this host.
# See docs/guides/hunt-on-many-hosts.md.
set -eu

case $#:${1-} in
[01]:* | *: | *:0* | *:*[!0-9]*)
    echo "usage: $0 SHARDS TEST... --for DURATION [more arguments of mvm-ci test]" >&2
    exit 2
    ;;
esac
shards=$1
shift

# A directory for this hunt alone: the merge refuses the shards of another.
runs=${MVM_CI_RUNS:-mvm-ci-runs}/hunt-$(date +%Y%m%d-%H%M%S)-$$
mkdir -p "$runs" || exit 4

array=$(
    sbatch --parsable --array="1-$shards" --output="$runs/shard-%a.log" /dev/stdin \
        --runs "$runs" "$@" <<'END'
#!/bin/sh
#SBATCH --job-name=mvm-ci-shard --open-mode=append
#SBATCH --cpus-per-task=4 --mem=8G
exec mvm-ci test --shard auto "$@"
END
) || exit 4
# The name of a cluster may follow.
array=${array%%;*}
echo "array $array writes to $runs" >&2

# With `afterany`, the merge also follows shards that failed, timed out or lost their node.
sbatch --wait --dependency="afterany:$array" --output="$runs/merge.log" /dev/stdin \
    "$runs" --hunt-id "$array" --junit "$runs/junit.xml" >&2 <<'END' || true
#!/bin/sh
#SBATCH --job-name=mvm-ci-merge --mem=1G
exec mvm-ci merge "$@"
END

# The exit code of sbatch is no verdict: the merge may have been refused, cancelled or killed.
[ ! -f "$runs/merge.log" ] || cat "$runs/merge.log"
code=$(sed -n 's/^  "exit_code": \([0-9]*\).*/\1/p' "$runs/verdict.json" 2>/dev/null) || true
[ -n "$code" ] || echo "unknown: no merge finished; after array $array, run: mvm-ci merge $runs" >&2
exit "${code:-3}"
