node.wait_for_unit("multi-user.target")
t.assertEqual(node.succeed("systemd-detect-virt"), "kvm\n")
