// Waits once for a signal, with a call that any stop interrupts, and then renames a file.
#include <signal.h>
#include <stdio.h>

int main(void) {
    sigset_t wanted;
    sigemptyset(&wanted);
    sigaddset(&wanted, SIGUSR1);
    sigprocmask(SIG_BLOCK, &wanted, NULL);
    fclose(fopen("/data/waiting", "w"));
    return rename("/data/waiting", sigwaitinfo(&wanted, NULL) == SIGUSR1 ? "/data/woken" : "/data/interrupted");
}
