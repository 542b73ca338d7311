# Needs `cargo xtask package --arch arm64 --out target/arm64/package`.

import os
from pathlib import Path

PACKAGES = Path(os.environ["ARM64_FILES"], "package")

with subtest("Debian boots on arm64"):
    arm.wait_for_unit("multi-user.target", timeout=600)
    t.assertEqual(arm.succeed("uname -m"), "aarch64\n")
    arm.succeed("mount -t tmpfs tmpfs /mnt")

with subtest("dpkg installs the package"):
    for pattern in ("mvm-ci_*_arm64.deb", "mvm-ci-guests-*-aarch64.tar.gz"):
        arm.copy_from_host(max(PACKAGES.glob(pattern), key=os.path.getmtime), "/mnt/")
    arm.succeed("dpkg --install /mnt/*.deb", "tar -xzf /mnt/*.tar.gz -C /mnt", timeout=900)

with subtest("the node runs a job"):
    arm.succeed("echo 'slots = 1' >>/etc/mvm-ci/node.toml", "systemctl start mvm-ci", timeout=300)
    arm.wait_until_succeeds("mvm-ci cluster status", timeout=300)
    t.assertEqual(arm.succeed("mvm-ci job submit --follow -- uname -m", timeout=300), "aarch64\n")
    arm.succeed("systemctl stop mvm-ci")

with subtest("simple-network passes"):
    settings = "MVM_CI_GUESTS=/mnt/guests MVM_CI_CACHE=/mnt/cache"
    print(arm.succeed(f"{settings} mvm-ci test simple-network 2>&1", timeout=1800))
