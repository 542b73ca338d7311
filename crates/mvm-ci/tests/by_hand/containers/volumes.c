// Usage: probe ACTION FILE [NUMBER]. Locks or maps a file of a shared volume.
#include <assert.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/inotify.h>
#include <sys/mman.h>
#include <unistd.h>

#define IS(action) (strcmp(argv[1], action) == 0)

int main(int argc, char **argv) {
    long number = argc > 3 ? atol(argv[3]) : 0;
    if (IS("open-as")) return setuid(number) || open(argv[2], O_RDONLY) < 0;
    if (IS("watch")) {
        assert(inotify_add_watch(inotify_init(), argv[2], IN_CREATE) >= 0);
        assert(!flock(open(argv[2], O_RDONLY), LOCK_EX));
        return fork() ? 0 : pause();
    }
    if (IS("lock-briefly")) return flock(open(argv[2], O_RDONLY), LOCK_EX);
    if (IS("watch-briefly")) return inotify_add_watch(inotify_init(), argv[2], IN_CREATE) < 0;
    int file = open(argv[2], O_RDWR | O_CREAT, 0666);
    assert(file >= 0);
    if (IS("try")) return lockf(file, F_TLOCK, 0) && flock(file, LOCK_EX | LOCK_NB);
    if (IS("hold")) {
        assert(!lockf(file, F_LOCK, 0) && !flock(file, LOCK_EX));
        creat("/holds", 0666);
        pause();
    }
    assert(!posix_fallocate(file, 0, sizeof(long)));
    volatile long *counter = mmap(0, sizeof(long), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    assert(counter != MAP_FAILED);
    // Stores without a lock, and keeps the page dirty.
    if (IS("store")) {
        ++*counter;
        close(creat("/v/stored", 0666));
        pause();
    }
    while (IS("await") && *counter != number) {
        close(creat("/awaits", 0666));
        usleep(10000);
    }
    // Each round adds 1 to the counter and to the file's size. With 0, it never ends.
    int log = open(argv[2], O_WRONLY | O_APPEND);
    for (long round = 0; IS("count") && (!number || round < number); round++) {
        assert(!lockf(file, F_LOCK, 0));
        assert(lseek(log, 0, SEEK_END) == sizeof(long) + *counter);
        assert(write(log, "x", 1) == 1);
        ++*counter;
        assert(!lockf(file, F_ULOCK, 0));
        close(creat("/counted", 0666));
    }
}
