web.wait_for_open_port(80)
debian.wait_for_unit("multi-user.target")
t.assertEqual(debian.succeed("systemd-detect-virt"), "kvm\n")
request = r"exec 3<>/dev/tcp/web/80; printf 'GET /seed HTTP/1.0\r\n\r\n' >&3; cat <&3"
t.assertIn("from the image", debian.succeed(request))
