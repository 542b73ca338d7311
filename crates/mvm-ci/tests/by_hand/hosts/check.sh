# Usage: bash check.sh allowed|denied SUITE
#
# Boots each kind of machine, and runs a workload and an exact replay. Goes on after a failed check.
set -euo pipefail
exec >&2
namespaces=$1 suite=$2 failed=0
TIMEFORMAT='took %0R s; processor: %0U s in programs, %0S s in the kernel'

# Usage: expect PATTERN ARGUMENT...
expect() {
    echo "\$ mvm-ci ${*:2}"
    if ! { time mvm-ci "${@:2}"; } 2>&1 | tee output || ! grep -q "$1" output; then
        echo "FAILED: expected the exit code 0 and '$1'"
        failed=1
    fi
}

expect '^host: Debian GNU/Linux 13' doctor
if [ "$namespaces" = denied ]; then
    unshare --user true
    grep -q 'built in a machine' output
fi

mvm-ci init script minimal
expect '^passed in' test minimal

mkdir -p layer/bin
cp /usr/bin/busybox layer/bin
tar -cf layer.tar -C layer --owner=0 --group=0 bin
printf '{"os":"linux","architecture":"%s","rootfs":{"type":"layers","diff_ids":["sha256:%.64s"]}}' \
    "$(dpkg --print-architecture)" "$(sha256sum layer.tar)" >config.json
echo '[{"Config":"config.json","RepoTags":["probe:1"],"Layers":["layer.tar"]}]' >manifest.json
tar -cf image.tar manifest.json config.json layer.tar
expect '^6\..*deb13' run --image image.tar -- /bin/busybox uname -r

mvm-ci init workload workload
expect '^passed in' test workload --time 5s --faults partition --seed 1
# Switches to the Debian image that the template's comment describes.
sed -i '/^\[image\]/,/^$/ { /^packages = /d; s/^#   //; }' workload/topology.toml
sed -i "/^kind = \"debian\"/a suite = \"$suite\"" workload/topology.toml
# systemd may need more than the default on a busy host.
sed -i '1i boot_timeout = "20m"' workload/topology.toml
expect '^built ' image build workload
# Processor time, because other work on the host hardly changes it.
if ! awk '/^took/ { exit $5 + $9 > 600 }' output; then
    echo 'FAILED: the first Debian image needed more than 10 minutes of processor time'
    failed=1
fi
expect '^passed in' test workload --time 10s --faults kill --seed 1

mkdir debian
sed -n '1p; /^\[image\]/,/^$/p' workload/topology.toml >debian/topology.toml
echo '[machines.one]' >>debian/topology.toml
cat >debian/test.py <<'END'
one.wait_for_unit("multi-user.target")
one.succeed("systemctl is-system-running --wait", "modprobe dummy", "apt-get check")
# File capabilities survive the build. Debian 13 gives ping none.
one.succeed("grep trixie /etc/os-release || runuser -u nobody -- ping -c 1 127.0.0.1")
assert one.succeed("dpkg --audit; find /etc /usr/bin /var/lib -nouser") == ""
modes = one.succeed("stat -c '%a %U:%G' / /var/tmp /etc/shadow /usr/bin/su").splitlines()
assert modes == ["755 root:root", "1777 root:root", "640 root:shadow", "4755 root:root"], modes
END
expect '^passed in' test debian

mkdir exact
cp workload/client.py exact
cp /opt/hosts/register.toml exact/topology.toml
expect '^passed in' test exact --deterministic --time 4s --faults kill --seed 1
expect 'the replay is exact' replay mvm-ci-runs/exact-*
exit "$failed"
