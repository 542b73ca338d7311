"""Runs a command, and all that it starts, as under Ubuntu 24.04's restriction of user namespaces.

There, AppArmor lets a process create the namespace, and then denies it all capabilities. This filter
denies the calls that need them. Unlike AppArmor, it cannot deny writes to /proc/self/uid_map.
"""

import errno
import os
import sys

import seccomp

os.setgroups([])
rules = seccomp.SyscallFilter(seccomp.ALLOW)
# newuidmap must still gain its privileges.
rules.set_attr(seccomp.Attr.CTL_NNP, 0)
deny = seccomp.ERRNO(errno.EPERM)
for call in (
    "chroot", "fsopen", "mount", "mount_setattr", "move_mount",
    "pivot_root", "setgroups", "sethostname", "setns",
):
    rules.add_rule(deny, call)
for namespace in os.CLONE_NEWNS, os.CLONE_NEWPID, os.CLONE_NEWNET:
    rules.add_rule(deny, "unshare", seccomp.Arg(0, seccomp.MASKED_EQ, namespace | os.CLONE_NEWUSER, namespace))
rules.load()
os.execvp(sys.argv[1], sys.argv[1:])
