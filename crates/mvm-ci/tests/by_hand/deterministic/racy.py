# Racing processes, seeded loss and a power loss. With STALL, the host stops a QEMU for longer than a command may take.
import os
import random
import signal
import subprocess
import time
from pathlib import Path

RACE = "for w in 1 2 3; do (for i in $(seq 100); do echo $w >> /data/race; done) & done; wait; md5sum < /data/race"

start_all()
seen = [n1.succeed(RACE), n1.succeed("head -c 16 /dev/urandom | md5sum")]

pid = n2.pid
t.assertEqual("mvm-stepper" in Path(f"/proc/{pid}/maps").read_text(), "NORMAL" not in os.environ)
if "STALL" in os.environ:
    os.kill(pid, signal.SIGSTOP)
    subprocess.Popen(["sh", "-c", f"sleep 5; kill -CONT {pid}"])
n2.succeed("true", timeout=60 if "NORMAL" in os.environ else 2)

n1.wait_until_succeeds("ping -c 1 n2")
with network.link(n1, n2).loss(0.3):
    seen.append(n1.succeed("ping -c 20 -i 0.02 -W 1 n2 | tail -2"))

n2.succeed("touch /data/big; sync; dd if=/dev/urandom of=/data/big bs=4k count=50 oflag=direct")
n2.power_loss()
seen += [n2.succeed("md5sum < /data/big"), random.random(), time.time()]
print("race:", seen[0])
print("seen:", seen)
