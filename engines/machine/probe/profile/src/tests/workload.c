/* A CPU-bound program that spends three quarters of its time in `heavy` and one quarter in `light`.
 *
 * Usage: workload [split | now | family | exec PROGRAM | jit | deep | syscalls]
 * It prints a line when it is ready and starts after a byte on its input; `now` starts at once.
 * It exits when its parent does.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <unistd.h>

/* The volatile counter gives the function a stack frame, and the tests compile without optimisation. */
void spin(long rounds) {
#if defined(REUSE_FRAME_REGISTER) && defined(__x86_64__)
    __asm__ volatile("xor %%ebp, %%ebp" ::: "rbp");
#elif defined(REUSE_FRAME_REGISTER)
    __asm__ volatile("mov x29, xzr" ::: "x29");
#endif
    for (volatile long i = 0; i < rounds; i++) {
    }
}

/* The lengths vary, so that the cycle cannot stay in step with the sampling timer. */
long length(void) { return 20000 + rand() % 20000; }

void heavy(void) { for (int i = 0; i < 3; i++) spin(length()); }
void light(void) { spin(length()); }
void in_child(void) { for (;;) spin(length()); }
void *in_thread(void *unused) { for (;;) spin(length()); return unused; }
void before_exec(void) { spin(length()); }
void call_kernel(int zero) { static char buffer[1 << 20]; if (read(zero, buffer, sizeof buffer) < 0) exit(1); }

void recurse(int depth) {
    if (depth > 0) recurse(depth - 1);
    else for (;;) spin(length());
}

/* Runs an endless loop in anonymous memory, and lists it as a JIT compiler would. */
void run_generated(void) {
#if defined(__aarch64__)
    static const unsigned char loop[] = {0x00, 0x00, 0x00, 0x14};
#else
    static const unsigned char loop[] = {0xeb, 0xfe};
#endif
    char path[64], *code = mmap(0, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    memcpy(code, loop, sizeof loop);
    __builtin___clear_cache(code, code + sizeof loop);
    snprintf(path, sizeof path, "/tmp/perf-%d.map", getpid());
    FILE *map = fopen(path, "w");
    fprintf(map, "%lx %zx generated; loop.js:1\n", (unsigned long)code, sizeof loop);
    fclose(map);
    ((void (*)(void))code)();
}

int main(int argc, char **argv) {
    const char *mode = argc > 1 ? argv[1] : "split";
    char byte;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    alarm(300);
    if (strcmp(mode, "now") != 0 && (write(1, "\n", 1) != 1 || read(0, &byte, 1) != 1)) return 1;

    if (strcmp(mode, "family") == 0) {
        pthread_t thread;
        if (fork() == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            alarm(300);
            in_child();
        }
        pthread_create(&thread, 0, in_thread, 0);
        pthread_join(thread, 0);
    } else if (strcmp(mode, "exec") == 0) {
        fcntl(0, F_SETFL, O_NONBLOCK);
        while (read(0, &byte, 1) != 1) before_exec();
        execl(argv[2], argv[2], "now", (char *)0);
        return 1;
    } else if (strcmp(mode, "jit") == 0) {
        run_generated();
    } else if (strcmp(mode, "deep") == 0) {
        recurse(300);
    } else if (strcmp(mode, "syscalls") == 0) {
        for (int zero = open("/dev/zero", O_RDONLY);;) call_kernel(zero);
    }
    for (;;) {
        heavy();
        light();
    }
}
