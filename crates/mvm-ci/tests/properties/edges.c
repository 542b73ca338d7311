// Creates /tmp/paused once it has slept at an edge in each of the ways to report one. Like the
// SDKs, it makes no call that the library has waived, even if that was before the first fault.
#include <dlfcn.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/resource.h>
#include <unistd.h>

static long sleeps(void) {
    struct rusage usage;
    getrusage(RUSAGE_SELF, &usage);
    return usage.ru_nvcsw;
}

int main(void) {
    void *library = dlopen("/usr/lib/libvoidstar.so", RTLD_NOW);
    size_t (*init_module)(size_t, const char *) = dlsym(library, "init_coverage_module");
    bool (*notify)(size_t) = dlsym(library, "notify_coverage");
    uint64_t (*renew)(size_t, uint64_t) = dlsym(library, "notify_coverage_v2");
    uint64_t *(*generation)(void) = dlsym(library, "coverage_lease_generation_addr");
    void (*init_guards)(void *, void *) = dlsym(library, "__sanitizer_cov_trace_pc_guard_init");
    void (*trace)(uint32_t *) = dlsym(library, "__sanitizer_cov_trace_pc_guard");
    int (*random_byte)(void) = dlsym(library, "fuzz_getchar");

    uint32_t guard = 0;
    init_guards(&guard, &guard + 1);
    size_t offset = init_module(2, "edges.sym.tsv");
    uint64_t lease = 0;
    bool is_wanted = true;
    for (int paused = 0; paused != 7; usleep(2000)) {
        int way = random_byte() % 3;
        if (paused & 1 << way) continue;
        long before = sleeps();
        if (way == 0 && is_wanted) is_wanted = notify(offset);
        if (way == 1 && guard) trace(&guard);
        bool is_leased = lease % (1 << 20) && lease >> 40 == *generation();
        if (way == 2) lease = is_leased ? lease - 1 : renew(offset + 1, 0);
        paused |= (sleeps() > before) << way;
    }
    creat("/tmp/paused", 0644);
    pause();
}
