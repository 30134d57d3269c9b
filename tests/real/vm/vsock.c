/* A guest's end of vsock: `vsock connect PORT` speaks with the host, `vsock listen PORT` with whoever comes. What comes in on
   the standard input goes out, what comes back goes to the standard output; with `listen` all that comes is sent back. */
#include <linux/vm_sockets.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static void all(int to, const char *p, ssize_t n) {
    while (n > 0) {
        ssize_t m = write(to, p, n);
        if (m <= 0) exit(3);
        p += m, n -= m;
    }
}

int main(int argc, char **argv) {
    static char b[65536];
    if (argc != 3) return 2;
    int s = socket(AF_VSOCK, SOCK_STREAM, 0), echo = !strcmp(argv[1], "listen");
    struct sockaddr_vm a = {.svm_family = AF_VSOCK, .svm_cid = echo ? VMADDR_CID_ANY : VMADDR_CID_HOST, .svm_port = atoi(argv[2])};
    if (echo) {
        if (bind(s, (void *)&a, sizeof a) || listen(s, 1)) return perror("listen"), 1;
        puts("listening"), fflush(stdout);
        if ((s = accept(s, 0, 0)) < 0) return perror("accept"), 1;
        for (ssize_t n; (n = read(s, b, sizeof b)) > 0;) all(s, b, n);
        return 0;
    }
    if (connect(s, (void *)&a, sizeof a)) return perror("connect"), 1;
    struct pollfd f[2] = {{.fd = 0, .events = POLLIN}, {.fd = s, .events = POLLIN}};
    while (poll(f, 2, -1) > 0) {
        if (f[0].revents) {
            ssize_t n = read(0, b, sizeof b);
            if (n > 0) all(s, b, n);
            else shutdown(s, SHUT_WR), f[0].fd = -1;
        }
        if (f[1].revents) {
            ssize_t n = read(s, b, sizeof b);
            if (n <= 0) return 0;
            all(1, b, n);
        }
    }
}
