# Starts a node, and prints the processor flags that a job sees under KVM.
set -eu
cat >mvm-ci.toml <<END
[machines]
image_folders = ["/mnt"]
require_kvm = true
sizes.default = { memory_mib = 256, disk_mib = 64 }
END
mvm-ci serve --slots 1 --data-dir data &
trap 'kill $! && wait' EXIT
until mvm-ci job list >/dev/null; do
    kill -0 $!
    sleep 1
done
mvm-ci job submit --follow --image /mnt/image.tar --script '
    busybox grep kvm-clock /sys/devices/system/clocksource/*/available_clocksource
    busybox grep ^flags /proc/cpuinfo'
