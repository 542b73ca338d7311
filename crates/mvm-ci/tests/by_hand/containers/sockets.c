// Usage: sockets ACTION FILE [NUMBER]. The server sends its client's uid, and then echoes.
#define _GNU_SOURCE
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define IS(action) (strcmp(argv[1], action) == 0)

int main(int argc, char **argv) {
    struct sockaddr_un address = {AF_UNIX};
    strcpy(address.sun_path, argv[2]);
    int end = socket(AF_UNIX, strstr(argv[2], "datagram") ? SOCK_DGRAM : SOCK_STREAM, 0);
    long number = argc > 3 ? atol(argv[3]) : 0, count, total = 0;
    static unsigned char bytes[251 * 256];
    if (IS("serve")) {
        umask(0);
        unlink(argv[2]);
        assert(!bind(end, (void *)&address, sizeof address));
        if (listen(end, 1)) pause();
        int peer;
        while (peer = accept(end, 0, 0), fork()) close(peer);
        struct ucred client;
        assert(!getsockopt(peer, SOL_SOCKET, SO_PEERCRED, &client, &(socklen_t){sizeof client}));
        write(peer, &(char){client.uid}, 1);
        while ((count = read(peer, bytes, sizeof bytes)) > 0) write(peer, bytes, count);
        return 0;
    }
    while (access(argv[2], F_OK)) usleep(10000);
    assert(!IS("echo") || !setuid(70));
    int failed = connect(end, (void *)&address, sizeof address);
    if (IS("refused")) return !failed || errno != ECONNREFUSED;
    assert(!failed);
    if (IS("send")) return write(end, "x", 1) != 1;
    assert(read(end, bytes, 1) == 1 && bytes[0] == getuid());
    if (IS("pass")) {
        struct { struct cmsghdr header; int file; } control = {{CMSG_LEN(4), SOL_SOCKET, SCM_RIGHTS}, 1};
        struct msghdr message = {0, 0, &(struct iovec){bytes, 1}, 1, &control, sizeof control};
        return sendmsg(end, &message, 0) != 1 || read(end, bytes, 1) != 1;
    }
    for (; IS("chat"); total++, usleep(50000)) {
        if (write(end, &total, 8) != 8 || read(end, &count, 8) != 8 || count != total) return 1;
        close(creat("/chatted", 0666));
    }
    if (!fork()) {
        for (int at = 0; at < sizeof bytes; at++) bytes[at] = at % 251;
        while (number--) assert(write(end, bytes, sizeof bytes) == sizeof bytes);
        return shutdown(end, SHUT_WR);
    }
    while ((count = read(end, bytes, 4000)) > 0)
        for (int at = 0; at < count; at++) assert(bytes[at] == total++ % 251);
    return count || total != number * sizeof bytes;
}
