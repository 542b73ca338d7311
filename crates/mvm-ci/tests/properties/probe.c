// Usage: probe NAME
//
// Reaches the property NAME and dies at once. It uses the library as the SDKs for Go and C++ do.
// With STATIC, it uses the file as Go does without cgo: truncated, and not opened for appending.
#include <assert.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#ifdef STATIC
static void report(char *message) {
    int file = open(getenv("ANTITHESIS_SDK_LOCAL_OUTPUT"), O_RDWR | O_CREAT, 0644);
    assert(file >= 0 && ftruncate(file, 0) == 0);
    assert(dprintf(file, "%s\n", message) > 0);
}
#else
static void *symbol(const char *name) {
    void *library = dlopen("/usr/lib/libvoidstar.so", RTLD_NOW);
    void *found = library ? dlsym(library, name) : NULL;
    if (!found) {
        fprintf(stderr, "%s\n", dlerror());
        exit(1);
    }
    return found;
}

static void report(char *message) {
    void (*json_data)(const char *, size_t) = symbol("fuzz_json_data");
    void (*flush)(void) = symbol("fuzz_flush");
    uint64_t (*get_random)(void) = symbol("fuzz_get_random");
    size_t (*init_module)(size_t, const char *) = symbol("init_coverage_module");
    bool (*notify)(size_t) = symbol("notify_coverage");
    void (*init_guards)(uint32_t *, uint32_t *) = symbol("__sanitizer_cov_trace_pc_guard_init");
    void (*guard)(uint32_t *, uint64_t) = symbol("__sanitizer_cov_trace_pc_guard_internal");

    static uint32_t guards[4];
    init_guards(guards, guards + 4);
    guard(guards, 0);
    notify(init_module(4, "probe.sym.tsv") + 1);
    assert(get_random() != get_random());
    // A message need not end with a NUL.
    size_t length = strlen(message);
    json_data(strcat(message, "beyond the end"), length);
    flush();
}
#endif

int main(int count, char **arguments) {
    assert(count == 2);
    char message[512];
    snprintf(message, 400,
             "{\"antithesis_assert\":{\"message\":\"%s\",\"assert_type\":\"reachability\","
             "\"hit\":true,\"must_hit\":true,\"condition\":true}}",
             arguments[1]);
    report(message);
    raise(SIGKILL);
}
