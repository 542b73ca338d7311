"""Runs the tests of `inner` under KVM. They are on a disk that mod.rs prepares."""

from contextlib import contextmanager

failed = []


@contextmanager
def step(name):
    """A subtest whose failure does not skip the others, because a run takes long."""
    try:
        with subtest(name):
            yield
    except (AssertionError, RequestedAssertionFailed):
        failed.append(name)


def run(command):
    return outer.succeed(f"cd /mnt && {command} 2>&1 | tee /dev/stderr", timeout=1800)


def run_test(arguments):
    output = run(f"mvm-ci test {arguments}")
    # The probe chooses the accelerator, and a snapshot that fails costs only a warning.
    run("""grep -q '"accelerator":"KVM: ' "$(ls -td mvm-ci-runs/*/ | sed -n 1p)events.jsonl" """)
    t.assertNotIn("is booted cold", output)
    return output


outer.wait_until_succeeds("mount /dev/disk/by-id/virtio-inner /mnt")
# In small pages, page faults are nearly half of a boot's exits, and emulated exits are slow.
run("mount --mkdir -t tmpfs -o huge=always,size=8G snapshots cache/snapshots")

with step("snapshots, and each fault"):
    t.assertIn("resumed from a snapshot", run_test("faults.toml"))

with step("a workload, and the same from its checkpoint"):
    t.assertNotIn("restored from a checkpoint", run_test("workload.toml"))
    t.assertIn("restored from a checkpoint", run_test("workload.toml"))

with step("a container, which boots cold and has huge pages"):
    run_test("container.toml --cold")

with step("a job, which has no nested virtualization"):
    t.assertNotRegex(run("bash job.sh"), r"\bsvm\b")

with step("a Debian machine"):
    run_test("debian.toml")

t.assertEqual(failed, [])
