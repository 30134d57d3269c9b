/* Runs in the guest: `download PATH` fetches http://10.0.0.1:8000PATH and prints the body's length and CRC-32.
 * `wget | sha256sum` makes three system calls for each 4 KiB, which takes minutes where KVM emulates ring 0. */
#include <arpa/inet.h>
#include <stdint.h>
#include <stdio.h>
#include <unistd.h>

static unsigned char buffer[256 << 10];

int main(int argc, char **argv) {
    struct sockaddr_in host = {.sin_family = AF_INET, .sin_port = htons(8000), .sin_addr.s_addr = inet_addr("10.0.0.1")};
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (argc != 2 || connect(fd, (struct sockaddr *)&host, sizeof host)) return 1;
    dprintf(fd, "GET %s HTTP/1.0\r\n\r\n", argv[1]);
    uint32_t crc = ~0u, head_tail = 0;
    long length = 0, n;
    while ((n = read(fd, buffer, sizeof buffer)) > 0)
        for (long i = 0; i < n; i++) {
            if (head_tail != 0x0d0a0d0a) {
                head_tail = head_tail << 8 | buffer[i];
                continue;
            }
            length++;
            crc ^= buffer[i];
            for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (0xedb88320 & -(crc & 1));
        }
    printf("%ld %u\n", length, ~crc);
    return n < 0;
}
