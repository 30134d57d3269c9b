/* The test guest. `t=` on the command line selects a test, which prints its result and resets the machine. */
#include "lib.h"

static u8 room[8192] __attribute__((aligned(4096)));
static u8 data[4096] __attribute__((aligned(4096)));

static void hello(void) { puts(boot.pvh ? "hello by pvh\n" : "hello by linux\n"); }
static void cmdline(void) { puts(boot.cmdline), puts("\n"); }
static void e820(void) {
    for (u32 i = 0; i < boot.e820_count; i++) {
        const u8 *e = boot.e820 + 20 * i;
        puthex(*(const u64 *)e), puts(" "), puthex(*(const u64 *)(e + 8)), puts(" "), putdec(*(const u32 *)(e + 16)), puts("\n");
    }
}
static void initrd(void) {
    u64 at, len;
    if (boot.pvh) {
        const u8 *m = (const u8 *)*(const u64 *)(boot.params + 16);
        if (!*(const u32 *)(boot.params + 12)) { puts("none\n"); return; }
        at = *(const u64 *)m, len = *(const u64 *)(m + 8);
    } else {
        at = *(const u32 *)(boot.params + 0x218), len = *(const u32 *)(boot.params + 0x21c);
    }
    u64 sum = 0;
    for (u64 i = 0; i < len; i++) sum = sum * 31 + ((const u8 *)at)[i];
    putdec(len), puts(" "), puthex(sum), puts(at % 4096 ? " unaligned\n" : "\n");
}
/* Echoes lines until an empty one. */
static void echo(void) {
    interrupts_init();
    puts("ready\n");
    for (u32 n = 0;;) {
        int c = getc();
        if (c != '\n') { putc((char)c), n++; continue; }
        if (!n) return;
        putc('\n'), n = 0;
    }
}
/* Reads bytes by interrupt until a NUL, then prints their count and sum. */
static void count(void) {
    interrupts_init();
    puts("ready\n");
    u64 n = 0, sum = 0;
    for (int c; (c = getc()) != 0; n++) sum = sum * 31 + (u64)c;
    putdec(n), puts(" "), puthex(sum), puts("\n");
}
static void tick(void) {
    interrupts_init();
    pit_init(1000);
    while (ticks < 20) hlt();
    puts("20 ticks\n");
}
static void flood(void) {
    for (u32 i = 0; i < 4000; i++) putdec(i), putc(i % 10 == 9 ? '\n' : ' ');
    puts("end\n");
}
static void triple(void) {
    struct { u16 limit; u64 base; } __attribute__((packed)) none = {0, 0};
    puts("going\n");
    __asm__ volatile("lidt %0\n\tud2" ::"m"(none));
}
/* Jumps to unmapped memory, which KVM cannot execute. */
static void nowhere(void) {
    puts("going\n");
    map_gib(0xc0000000);
    ((void (*)(void))0xc8000000)();
}
static void spin(void) { puts("spinning\n"); for (;;) barrier(); }
static void halt(void) { puts("halting\n"); cli(); for (;;) hlt(); }
static void idle(void) { interrupts_init(); puts("idle\n"); for (;;) sti_hlt(); }
/* Counts in memory while it runs, and prints the count for each input byte. */
static void counter(void) {
    static volatile u64 n;
    interrupts_init();
    puts("counting\n");
    for (;;) {
        n++;
        int c = getc_now();
        if (c == '?') puts("at "), putdec(n), puts("\n");
        if (c == '.') return;
    }
}
/* Unmapped ports and addresses read as all ones and are harmless. */
static void holes(void) {
    map_gib(0xc0000000);
    u64 bad = 0;
    for (u32 p = 0x400; p < 0xcf8; p += 61) { outb((u16)p, 1); if (inb((u16)p) != 0xff) bad++; }
    for (u64 a = 0xe0000000; a < 0xe0010000; a += 4092) { wr32(a, 7); if (rd32(a) != 0xffffffff) bad++; }
    putdec(bad), puts(" wrong\n");
}
static void keyboard(void) {
    static const char *names[] = {"ctrl", "alt", "del"};
    (void)names;
    puts("waiting\n");
    u64 sum = 0;
    for (u32 n = 0; n < 3;) if (inb(0x64) & 1) sum = sum << 8 | inb(0x60), n++;
    puthex(sum), puts("\n");
}
static struct vdev dev;
static struct vq q;
static int blk_up(u64 want) {
    map_gib(0xc0000000);
    if (!vdev_find(2, 0, &dev)) { puts("no drive\n"); return 0; }
    if (!vdev_begin(&dev, want) || !vdev_queue(&dev, 0, 16, &q, room)) { puts("no queue\n"); return 0; }
    vdev_ready(&dev);
    return 1;
}
static u64 sum_of(const u8 *p, u64 n) { u64 s = 0; while (n--) s = s * 31 + *p++; return s; }
/* Reads sector 1, writes it to sector 2 with every bit flipped. */
static void blk(void) {
    if (!blk_up(0)) return;
    putdec(rd32(dev.base + 0x100)), puts(" sectors\n");
    putdec((u64)blk_io(&dev, &q, 0, 1, data)), puts(" "), puthex(sum_of(data, 512)), puts("\n");
    for (u32 i = 0; i < 512; i++) data[i] = (u8)~data[i];
    putdec((u64)blk_io(&dev, &q, 1, 2, data)), puts("\n");
    putdec((u64)blk_io(&dev, &q, 0, 1ul << 40, data)), puts("\n");
}
static volatile u64 blk_irqs;
static void blk_irq(int irq) {
    (void)irq;
    wr32(dev.base + 0x64, rd32(dev.base + 0x60));
    blk_irqs++;
}
/* The same by interrupt, halted meanwhile. */
static void blkirq(void) {
    if (!blk_up(0)) return;
    interrupts_init();
    irq_set((int)dev.irq, blk_irq);
    static struct { u32 type, reserved; u64 sector; } head;
    static volatile u8 status;
    for (u32 i = 0; i < 8; i++) {
        head.sector = i, status = 255;
        q.desc[0] = (struct vq_desc){(u64)&head, 16, VQ_NEXT, 1};
        q.desc[1] = (struct vq_desc){(u64)data, 512, VQ_NEXT | VQ_WRITE, 2};
        q.desc[2] = (struct vq_desc){(u64)&status, 1, VQ_WRITE, 0};
        vq_push(&q, 0);
        for (;;) {
            cli();
            /* The device updates the ring before it raises the interrupt. */
            if (q.used->idx != q.seen && blk_irqs) break;
            sti_hlt();
        }
        q.seen++;
        sti();
        if (status) puts("failed\n");
    }
    puts("8 read by interrupt\n");
}
/* Corrupts a ring as selected by `how=`. Afterwards the device must either serve a valid request or report that it
 * needs a reset. */
static void hostile(void) {
    char how[16];
    if (!blk_up(0) || !cmdline_get("how", 0, how, sizeof how)) return;
    static struct { u32 type, reserved; u64 sector; } head;
    static volatile u8 status;
    q.desc[0] = (struct vq_desc){(u64)&head, 16, VQ_NEXT, 1};
    q.desc[1] = (struct vq_desc){(u64)data, 512, VQ_NEXT | VQ_WRITE, 2};
    q.desc[2] = (struct vq_desc){(u64)&status, 1, VQ_WRITE, 0};
    switch (how[0]) {
    case 'l': q.desc[1].next = 0; break;                       /* a loop */
    case 'o': q.desc[1].addr = 0xfffffffffffff000; break;      /* outside */
    case 'w': q.desc[1].addr = ~0ul - 100, q.desc[1].len = ~0u; break;
    case 'h': q.desc[1].len = ~0u; break;                      /* huge */
    case 'n': q.desc[1].next = 9999; break;                    /* next out of bounds */
    case 'i': q.desc[0] = (struct vq_desc){(u64)q.desc, 256, VQ_INDIRECT, 0}; break;
    case 's': q.desc[2].flags = 0; break;                      /* a status that cannot be written */
    case 'm': q.desc[1].addr = dev.base, q.desc[1].len = 512; break; /* the device's own registers */
    case 'j': q.avail->idx = (u16)(q.avail->idx + 5000); break; /* more than there is room for */
    case 'd': vq_push(&q, 9999); break;                        /* no such descriptor */
    case 'c': for (u32 i = 0; i < 0x200; i += 4) if (i != 0x50) wr32(dev.base + i, ~0u); break;
    }
    vq_push(&q, 0);
    WHILE_WAITING
        if (how[0] == 'c' || q.used->idx != q.seen || rd32(dev.base + 0x70) & 0x40) break;
    u32 s = rd32(dev.base + 0x70);
    puts(s & 0x40 ? "needs reset\n" : "goes on\n");
    puts(blk_up(0) && blk_io(&dev, &q, 0, 1, data) == 0 ? "works again\n" : "dead\n");
}
static void rng(void) {
    map_gib(0xc0000000);
    if (!vdev_find(4, 0, &dev) || !vdev_begin(&dev, 0) || !vdev_queue(&dev, 0, 8, &q, room)) { puts("no entropy\n"); return; }
    vdev_ready(&dev);
    q.desc[0] = (struct vq_desc){(u64)data, 256, VQ_WRITE, 0};
    vq_push(&q, 0);
    if (vq_wait(&q)) { puts("nothing\n"); return; }
    u32 zero = 0;
    for (u32 i = 0; i < 256; i++) zero += !data[i];
    putdec(q.used->ring[0].len), puts(zero < 32 ? " random\n" : " dull\n");
}
/* ---- devices with two queues: requests to be filled in q, others in out ---- */
static u8 room2[8192] __attribute__((aligned(4096)));
static struct vq out;
static u8 buffers[8][2048];
static int pair_up(u32 id) {
    map_gib(0xc0000000);
    if (!vdev_find(id, 0, &dev) || !vdev_begin(&dev, 0) || !vdev_queue(&dev, 0, 8, &q, room) || !vdev_queue(&dev, 1, 8, &out, room2)) {
        puts("no device\n");
        return 0;
    }
    vdev_ready(&dev);
    for (u16 i = 0; i < 8; i++) {
        q.desc[i] = (struct vq_desc){(u64)buffers[i], sizeof buffers[i], VQ_WRITE, 0};
        vq_push(&q, i);
    }
    return 1;
}
/* Waits for the next buffer that was filled. */
static u8 *take(u32 *len, u16 *id) {
    while (vq_wait(&q)) {}
    u32 i = (u16)(q.seen - 1) & 7;
    *len = q.used->ring[i].len, *id = (u16)q.used->ring[i].id;
    return buffers[*id & 7];
}
static void send(const void *what, u32 len) {
    out.desc[0] = (struct vq_desc){(u64)what, len, 0, 0};
    vq_push(&out, 0);
    if (vq_wait(&out)) puts("not sent\n");
}
static void swap(u8 *a, u8 *b, u32 n) { while (n--) { u8 t = *a; *a++ = *b, *b++ = t; } }
/* Answers ARP and sends UDP back, until a packet begins with a dot. */
static void net(void) {
    static const u8 mac[6] = {2, 0, 0, 0, 0, 7};
    if (!pair_up(1)) return;
    puts("up\n");
    for (u32 n = 0;;) {
        u32 len;
        u16 id;
        u8 *f = take(&len, &id) + 12, last = 0;
        if (f[12] == 8 && f[13] == 6 && f[21] == 1) {
            swap(f + 22, f + 32, 10), memcpy(f + 22, mac, 6);
            memcpy(f, f + 32, 6), memcpy(f + 6, f + 22, 6), f[21] = 2;
            send(f - 12, len);
        } else if (f[12] == 8 && f[13] == 0 && f[23] == 17) {
            swap(f, f + 6, 6), swap(f + 26, f + 30, 4), swap(f + 34, f + 36, 2);
            last = f[42] == '.', n++;
            send(f - 12, len);
        }
        if (last) { putdec(n), puts(" came back\n"); return; }
        vq_push(&q, id);
    }
}
/* Asks MMDS for /a/b, with a TCP of three frames. */
static void mmds(void) {
    static u8 f[200] = {[12] = 6, 1, 0x23, 0x45, 0x67, 1, 2, 0, 0, 0, 0, 7, 8, 0,
        0x45, 0, 0, 40, 0, 0, 0, 0, 64, 6, 0, 0, 10, 0, 0, 2, 169, 254, 169, 254,
        16, 0, 0, 80, 0, 0, 1, 0, 0, 0, 0, 0, 0x50, 2, 32, 0, 0, 0, 0, 0};
    static const char ask[] = "GET /a/b HTTP/1.0\r\n\r\n";
    if (!pair_up(1)) return;
    send(f, 66);
    for (;;) {
        u32 len;
        u16 id;
        u8 *g = take(&len, &id);
        u8 *tcp = g + 46;
        u32 head = (u32)(tcp[12] >> 4) * 4, n = ((u32)g[28] << 8 | g[29]) - 20 - head;
        if (g[24] != 8 || g[35] != 6) { vq_push(&q, id); continue; }
        if (tcp[13] == 18) {
            memcpy(f + 54, tcp + 4, 4), f[57]++;
            f[53] = 1, f[59] = 24, f[29] = (u8)(40 + sizeof ask - 1);
            memcpy(f + 66, ask, sizeof ask - 1);
            send(f, 66 + sizeof ask - 1);
        }
        if (n && tcp[13] & 16 && tcp[13] != 18) {
            for (u32 i = 0; i < n; i++) putc((char)tcp[head + i]);
            puts("\n");
            return;
        }
        vq_push(&q, id);
    }
}
/* Connects to port 99 of the host and sends ping, then serves an incoming connection until it closes. */
struct packet { u64 from, to; u32 from_port, to_port, len; u16 type, op; u32 flags, room, forwarded; u8 data[2004]; } __attribute__((packed));
static void say(u64 to, u32 from_port, u32 to_port, u16 op, u32 flags, const void *text, u32 len) {
    static struct packet p;
    p = (struct packet){rd32(dev.base + 0x100), to, from_port, to_port, len, 1, op, flags, 65536, 0, {0}};
    memcpy(p.data, text, len);
    send(&p, 44 + len);
}
static void vsock(void) {
    if (!pair_up(19)) return;
    say(2, 5000, 99, 1, 0, "", 0);
    for (u32 n = 0;;) {
        u32 len;
        u16 id;
        struct packet *p = (struct packet *)take(&len, &id);
        u32 mine = p->to_port, theirs = p->from_port;
        switch (p->op) {
        case 1: say(2, mine, theirs, 2, 0, "", 0); break;
        case 2: say(2, mine, theirs, 5, 0, "ping", 4); break;
        case 3: puts(theirs == 99 ? "over\n" : "gone\n"); if (theirs != 99) return; break;
        case 4: putdec(n), puts(" echoed\n"), say(2, mine, theirs, 4, 3, "", 0); break;
        case 5:
            if (theirs == 99) {
                for (u32 i = 0; i < p->len; i++) putc((char)p->data[i]);
                puts("\n"), say(2, mine, theirs, 4, 3, "", 0);
            } else say(2, mine, theirs, 5, 0, p->data, p->len), n += p->len;
        }
        vq_push(&q, id);
    }
}
/* Inflates the balloon to its target and checks that the pages are empty afterwards. */
static void balloon(void) {
    if (!pair_up(5)) return;
    u32 n = rd32(dev.base + 0x100), empty = 0;
    for (u32 i = 0; i < n && i < 1024; i++) {
        wr32(0x1000000 + i * 4096, 7);
        ((u32 *)data)[i] = 0x1000 + i;
    }
    q.desc[0] = (struct vq_desc){(u64)data, n * 4, 0, 0};
    /* The buffers that pair_up has offered name nothing and are given back first. */
    for (u32 i = 0; i < 8; i++) vq_wait(&q);
    vq_push(&q, 0);
    if (vq_wait(&q)) { puts("nothing\n"); return; }
    wr32(dev.base + 0x104, n);
    for (u32 i = 0; i < n; i++) empty += !rd32(0x1000000 + i * 4096);
    putdec(n), puts(" given, "), putdec(empty), puts(" empty\n");
}
/* Fuzzes every device with invalid driver operations, sparing the guest's own memory. */
static u64 seed;
static u32 chance(void) { return (u32)((seed = seed * 6364136223846793005 + 1442695040888963407) >> 33); }
static void garbage(void) {
    static const u8 kinds[] = {1, 2, 4, 5, 19};
    static struct vq x;
    char text[16];
    const char *t = text;
    if (cmdline_get("seed", 0, text, sizeof text)) seed = parse_number(&t);
    map_gib(0xc0000000);
    for (u32 round = 0; round < 15; round++) {
        if (!vdev_find(kinds[round % 5], 0, &dev)) continue;
        vdev_begin(&dev, (u64)chance() << 32 | chance());
        for (u16 n = 0; n < 3; n++) vdev_queue(&dev, n, 8, &x, n ? room2 : room);
        vdev_ready(&dev);
        for (u32 i = 0; i < 8; i++) {
            u64 at = 0x2000000 + chance() % 0x1000000;
            x.desc[i] = (struct vq_desc){chance() % 4 ? at : (u64)chance() << 33 | chance(), chance() % 3 ? chance() % 70000 : chance(), chance() % 8, (u16)(chance() % 9)};
            x.avail->ring[i] = (u16)(chance() % 9);
        }
        x.avail->idx = (u16)(chance() % 10);
        for (u32 n = 0; n < 4; n++) wr32(dev.base + 0x50, n);
        for (u32 i = 0; i < 12; i++) {
            u32 r = chance() % 0x120 & ~3u;
            if (r < 0x80 || r > 0xa4) wr32(dev.base + r, chance() % 2 ? chance() % 16 : chance());
        }
    }
    puts("alive\n");
}
/* Wakes a second processor by INIT and SIPI through the local APIC. */
extern u8 ap_code[], ap_code_end[];
__asm__(".section .rodata\n.globl ap_code, ap_code_end\n.code16\nap_code: cli\nxor %ax,%ax\nmov %ax,%ds\nmovw $0x5a5a, 0x7010\n1: hlt\njmp 1b\nap_code_end:\n.code64\n.text");
static void smp(void) {
    map_gib(0xc0000000);
    volatile u16 *mark = (u16 *)0x7010;
    *mark = 0;
    memcpy((void *)0x7000, ap_code, (u64)(ap_code_end - ap_code));
    u64 apic = 0xfee00000;
    wr32(apic + 0xf0, 0x1ff);
    wr32(apic + 0x310, 1u << 24), wr32(apic + 0x300, 0x4500);
    for (u32 i = 0; i < 20000; i++) barrier();
    wr32(apic + 0x310, 1u << 24), wr32(apic + 0x300, 0x4607);
    WHILE_WAITING if (*mark == 0x5a5a) break;
    puts(*mark == 0x5a5a ? "two processors\n" : "one processor\n");
}

static const struct { const char *name; void (*run)(void); } tests[] = {
    {"hello", hello}, {"cmdline", cmdline}, {"e820", e820}, {"initrd", initrd}, {"echo", echo}, {"count", count}, {"tick", tick}, {"flood", flood},
    {"triple", triple}, {"nowhere", nowhere}, {"spin", spin}, {"halt", halt}, {"idle", idle}, {"counter", counter}, {"holes", holes}, {"keyboard", keyboard},
    {"blk", blk}, {"blkirq", blkirq}, {"hostile", hostile}, {"rng", rng}, {"smp", smp},
    {"net", net}, {"mmds", mmds}, {"vsock", vsock}, {"balloon", balloon}, {"garbage", garbage},
};

void guest_main(const u8 *params, int pvh) {
    char name[32];
    boot_read(params, pvh);
    serial_init();
    if (!cmdline_get("t", 0, name, sizeof name)) puts("no test\n"), reset();
    for (u32 i = 0; i < sizeof tests / sizeof tests[0]; i++)
        if (streq(tests[i].name, name)) tests[i].run(), reset();
    puts("no such test\n");
    reset();
}
