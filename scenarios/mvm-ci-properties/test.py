"""Has the nodes drop the start of their logs, so that each new member needs a snapshot."""

FIRST_FILE = "/data/mvm-ci/store/log/00000000000000000000.log"
nodes = [node1, node2, node3]

start_all()
for machine in nodes:
    machine.wait_until_succeeds("wget -qO- http://127.0.0.1:3020/ready", timeout=300)

# A log is shortened at 96 MiB, or at 10 MiB if less than 64 MiB are free.
user.succeed("sh /load.sh fill", timeout=600)
for machine in nodes:
    machine.succeed("fallocate -l $(($(stat -f -c '%a * %S' /data) - (56 << 20))) /data/ballast")
    machine.wait_until_fails(f"test -e {FIRST_FILE}", timeout=120)
    machine.succeed("rm /data/ballast", "sync")

user.systemctl("start jobs")
user.systemctl("start entries")
workload.run()
