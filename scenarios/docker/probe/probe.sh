# Writes what a container sees to /reports, as lines of `KEY: VALUE`. There is a report for the
# first start, for a health check and for the second start.
#
# The manual lists differences by key, so each key covers one fact.

# Prints a key with the output of a shell command, on one line.
see() {
    value=$(eval "$2" 2>&1)
    set -f
    echo "$1:" $value
    set +f
}

holds() {
    if eval "$2" >/dev/null 2>&1; then echo "$1: yes"; else echo "$1: no"; fi
}

process() {
    see user id
    see directory pwd
    see umask umask
    see environment 'env | grep -v -e ^HOSTNAME= -e ^ANTITHESIS_ -e ^PYTHONUNBUFFERED= | sort'
    see environment.sdk 'env | grep -e ^ANTITHESIS_ -e ^PYTHONUNBUFFERED= | sort'
    see streams 'echo $streams'
    see priority 'cut -d " " -f 18,19,41 /proc/self/stat; cat /proc/self/oom_score_adj'
    see signals 'grep -E "^Sig(Blk|Ign)" /proc/self/status'
    see capabilities 'grep ^Cap /proc/self/status'
    see seccomp 'grep ^Seccomp: /proc/self/status'
    see new-privileges 'grep ^NoNewPrivs /proc/self/status'
    see cgroup 'cat /proc/self/cgroup'
    holds cgroup.member "grep -x $$ /sys/fs/cgroup/cgroup.procs"
    awk -F '  +' 'NR > 1 { gsub(" ", "-", $1); print "limit." substr($1, 5) ":", $2, $3 }' \
        /proc/self/limits
}

resources() {
    for file in cgroup.controllers cgroup.type memory.max memory.high memory.swap.max cpu.max \
        cpu.weight cpuset.cpus.effective pids.max; do
        see $file "cat /sys/fs/cgroup/$file"
    done
    holds memory.current 'test $(cat /sys/fs/cgroup/memory.current) -gt 0'
    see cgroup.mounts 'grep " - cgroup" /proc/self/mountinfo | cut -d " " -f 4,5'
    see memory.total 'grep MemTotal /proc/meminfo'
    see processors nproc
    for name in fs.file-max fs.nr_open fs.aio-max-nr fs.inotify.max_user_instances \
        fs.inotify.max_user_watches fs.protected_hardlinks fs.protected_symlinks \
        fs.protected_regular kernel.pid_max kernel.threads-max kernel.shmmax kernel.sem \
        kernel.domainname net.core.somaxconn net.ipv4.ip_forward \
        net.ipv4.ip_local_port_range net.ipv4.ip_unprivileged_port_start \
        net.ipv4.ping_group_range net.ipv4.tcp_keepalive_time vm.max_map_count \
        vm.overcommit_memory vm.swappiness; do
        see $name "sysctl -n $name"
    done
}

# Prints a field of the topmost mount at a path.
mounted() {
    awk -v path=$1 -v field=$2 '$2 == path { found = $field } END { print found }' /proc/mounts
}

files() {
    for path in /.[a-z]* /*; do echo "$path: exists"; done
    for path in / /.dockerenv /etc/hosts /etc/hostname /etc/resolv.conf /etc/mtab /tmp /run \
        /cache /scratch /store /store/seed /reports /new/folder /dev/shm /dev/mqueue; do
        see "stat.$path" "stat -c '%A %u:%g %N' $path"
    done
    for name in null zero full random urandom tty ptmx fd pts; do
        see /dev/$name "stat -L -c '%A %t:%T' /dev/$name"
    done
    holds devices 'test -e /dev/kmsg'
    see hard-links 'stat -c %h /store/seed'
    see bind.content 'cat /site/page /run/secrets/word'
    see bind.owner 'stat -c %u:%g /site/page'
    see secret.stat 'stat -c "%A %u:%g" /run/secrets/word'
    for path in / /proc /sys /sys/fs/cgroup /dev/shm /dev/pts /dev/mqueue /run /store /site; do
        see "type.$path" "mounted $path 3"
        see "access.$path" "mounted $path 4 | cut -c 1-2"
    done
    see access./proc/sys 'mounted /proc/sys 4 | cut -c 1-2'
    see access./etc/hosts 'mounted /etc/hosts 4 | cut -c 1-2'
    see tmpfs.flags '{ mounted /dev/shm 4; mounted /run 4; } | grep -oE "no(exec|suid|dev)"'
    see tmpfs.size 'stat -f -c %b /dev/shm /scratch'
}

# The first query may time out on a busy host.
resolves() {
    nslookup -type=a $1. | grep ^Name: || nslookup -type=a $1. | grep ^Name:
}

network() {
    own=$(hostname -i | cut -d ' ' -f 1)
    gateway=$(ip route | awk '$1 == "default" { print $3 }')
    see hostname hostname
    see hostname.given 'hostname | grep inner && hostname -f && hostname -d'
    holds hostname.valid 'hostname | grep -xE "[a-z0-9][a-z0-9.-]*"'
    holds hostname.agrees 'test $HOSTNAME = $(hostname) -a $HOSTNAME = $(cat /etc/hostname)'
    holds hostname.resolves 'resolves $HOSTNAME'
    holds hostname.address 'ip -o -4 address | grep "eth.* $own/"'
    see hostname.addresses 'grep -wF $HOSTNAME /etc/hosts | cut -f 1 | cut -d " " -f 1 | sort -u | wc -l'
    see interfaces 'ls /sys/class/net'
    see interfaces.ipv4 'ip -o -4 address | cut -d " " -f 2 | sort'
    see mtu 'cat /sys/class/net/eth0/mtu'
    see address.default 'ip -o -4 address | grep -oE "inet 1[79][^ ]*"'
    see address.ipam 'ip -o -4 address | grep -oE "inet 10\.[^ ]*"'
    see ipv6 'ip -o -6 address | cut -d " " -f 2 | sort'
    see gateway.ipam 'echo $gateway | grep ^10'
    see gateway.route 'ip -o route get $gateway | sed -E "s/[0-9]+/N/g"'
    holds gateway.responds 'nc -w 2 $gateway 9 </dev/null; ip neigh | grep "^$gateway .*lladdr"'
    see resolver 'grep -E "^(nameserver|search)" /etc/resolv.conf'
    see resolver.options 'grep ^options /etc/resolv.conf'
    see hosts.local 'grep -oE "(ip6-)?(localhost|loopback)" /etc/hosts'
    holds hosts.multicast 'grep ip6-allnodes /etc/hosts'
    see hosts.extra 'grep extra /etc/hosts'
    holds hosts.services 'grep tuned /etc/hosts'
    for name in plain_one probe-plain_one-1 tuned TUNED custom inner inner.example.test alias \
        tuned.probe_default apart extra; do
        holds "dns.$name" "resolves $name"
    done
    see dns.reverse 'nslookup 10.9.0.50 | grep -o "name = .*"'
}

start() {
    echo "arguments: $arguments"
    holds pid-1 "test $$ = 1"
    see session "cut -d ' ' -f 4,6 /proc/$$/stat"
    process
    resources
    files
    network
    for folder in $MARKED; do holds "writable.$folder" "touch $folder/mark"; done
}

check() {
    process
}

restart() {
    see stop-signal 'cat /reports/.signal'
    for folder in $MARKED; do holds "kept.$folder" "test -e $folder/mark"; done
    see bind.content 'cat /site/page /run/secrets/word'
    see memory.max 'cat /sys/fs/cgroup/memory.max'
    process
}

report() {
    $1 >/reports/.$1
    mv /reports/.$1 /reports/$1
}

MARKED="/tmp /store /run /scratch /dev/shm"
arguments=$(printf '[%s]' "$@")
streams=$(stat -L -c %F /proc/$$/fd/0 /proc/$$/fd/1 /proc/$$/fd/2)
if [ "$1" = check ]; then
    report check
    exit
fi
for signal in TERM HUP USR2; do trap "echo $signal >/reports/.signal; exit" $signal; done
# Docker resolves only the names of running containers, so the test says when all have started.
until [ -e /reports/.begin ]; do sleep 1; done
if [ -e /reports/start ]; then report restart; else report start; fi
sleep 1000000 &
wait
