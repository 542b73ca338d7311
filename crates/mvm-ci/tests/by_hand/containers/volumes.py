# ruff: noqa: F821
"""One volume is /v on a and /store on b."""

DETACHED = " >/dev/null 2>&1 &"
start_all()

# Only the image of b has files there.
assert a.succeed("stat -c %u:%g /v; cat /v/seed") == "70:71\nfrom the image\n"
a.succeed("mkdir -m 700 /v/db && chown 999 /v/db && echo a >> /host/file")
b.succeed("probe open-as /store/db 999 && ! probe open-as /store/db 70")
assert b.succeed("echo b >> /file; stat -c %u /file") == "70\n"
assert a.succeed("cat /host/file") == "host\na\nb\n"

a.succeed("(probe await /v/n 20; touch /seen)" + DETACHED)
a.wait_for_file("/awaits")
b.succeed("probe count /store/n 20")
a.wait_for_file("/seen")
a.succeed("probe count /v/n 20" + DETACHED)
b.succeed("probe count /store/n 20 && probe await /store/n 60")

a.succeed("mkfifo /v/listed /v/pipe")
c.succeed("ls -l /v/listed && rm /v/listed && : </v/pipe")

a.succeed("sockets serve /v/socket" + DETACHED)
b.succeed("sockets echo /ro/socket 20")
a.succeed("killall -9 sockets; until sockets refused /v/socket; do :; done")
b.succeed("sockets refused /ro/socket")
a.succeed("sockets serve /v/new" + DETACHED)
b.succeed("sockets echo /ro/new && mv /store/new /store/socket")
b.succeed("seq 8 | xargs -P 8 -n 1 sh -c 'sockets echo /ro/socket 1'")
b.succeed("(sockets chat /ro/socket || touch /ended)" + DETACHED)
b.wait_for_file("/chatted")
b.succeed("sockets serve /store/datagram" + DETACHED)
a.succeed("sockets send /v/datagram")
b.succeed("sockets pass /ro/socket")

a.succeed("probe hold /v/lock" + DETACHED)
a.wait_for_file("/holds")
b.fail("probe try /store/lock")
b.succeed("probe hold /store/lock" + DETACHED)
a.crash()
b.wait_for_file("/holds")
b.succeed("killall -9 probe")
b.wait_until_succeeds("probe try /store/lock")

b.wait_for_file("/ended")
b.succeed("sockets refused /ro/socket")

b.succeed("mkdir /store/watched; cp /bin/probe /store/probe")
b.succeed("probe watch /store/watched >/dev/null 2>&1")
c.succeed("/v/probe watch /v/watched >/dev/null 2>&1")
b.succeed("touch /store/watched/new")
print("all steps", "are done")
