"""Runs the tests of `inner` under KVM. They are on a disk that mod.rs prepares."""


def run(command):
    return outer.succeed(f"cd /mnt && {command} 2>&1 | tee /dev/stderr", timeout=1800)


def run_test(arguments):
    output = run(f"mvm-ci test {arguments}")
    # The probe chooses the accelerator, and a snapshot that fails costs only a warning.
    run("""grep -q '"accelerator":"KVM: ' "$(ls -td mvm-ci-runs/*/ | sed -n 1p)events.jsonl" """)
    t.assertNotIn("is booted cold", output)
    return output


outer.wait_until_succeeds("mount /dev/disk/by-id/virtio-inner /mnt")

with subtest("snapshots, and each fault"):
    t.assertIn("resumed from a snapshot", run_test("faults.toml"))

with subtest("a workload, and the same from its checkpoint"):
    t.assertNotIn("restored from a checkpoint", run_test("workload.toml"))
    t.assertIn("restored from a checkpoint", run_test("workload.toml"))

with subtest("a Debian machine and a container"):
    run_test("images.toml")

with subtest("a machine that boots cold has huge pages"):
    run_test("huge_pages.toml --cold")

with subtest("a job has nested virtualization only if the host allows it"):
    t.assertRegex(run("bash job.sh 'nested_virtualization = true'"), r"\bsvm\b")
    t.assertNotRegex(run("bash job.sh ''"), r"\bsvm\b")
