// The first process of a guest that runs an OCI image. Freestanding, for x86-64 Linux.
//
// It enters the image, starts one command, reaps orphans, reports the command's exit status and resets the machine.
// src/launch.rs writes its input, and src/protocol.rs describes its messages.
// Started by another init, it only keeps the console's size current, in the background.

enum {
    SYS_read = 0, SYS_write = 1, SYS_open = 2, SYS_close = 3, SYS_poll = 7, SYS_lseek = 8, SYS_mmap = 9,
    SYS_rt_sigprocmask = 14, SYS_ioctl = 16, SYS_dup2 = 33, SYS_socket = 41, SYS_fork = 57, SYS_execve = 59,
    SYS_wait4 = 61, SYS_kill = 62, SYS_chdir = 80, SYS_mkdir = 83, SYS_unlink = 87, SYS_symlink = 88, SYS_fchown = 93,
    SYS_syslog = 103, SYS_setuid = 105, SYS_setgid = 106, SYS_setpgid = 109, SYS_getpgrp = 111, SYS_setsid = 112,
    SYS_setgroups = 116, SYS_setrlimit = 160, SYS_chroot = 161, SYS_sync = 162, SYS_mount = 165, SYS_reboot = 169,
    SYS_sethostname = 170, SYS_setxattr = 188, SYS_exit_group = 231, SYS_signalfd4 = 289, SYS_pipe2 = 293,
    SYS_getpid = 39,
};
enum { ENOENT = 2, ENOEXEC = 8, ENOMEM = 12, EACCES = 13, ENODEV = 19, ENOTDIR = 20, EINVAL = 22 };
enum { O_WRONLY = 1, O_RDWR = 2, O_CREAT = 0100, O_NOCTTY = 0400, O_APPEND = 02000, O_CLOEXEC = 02000000 };
enum { MS_NOSUID = 2, MS_NODEV = 4, MS_NOEXEC = 8, MS_REMOUNT = 32, MS_BIND = 4096, MS_MOVE = 8192 };
enum { TCGETS = 0x5401, TCSETS = 0x5402, TCSBRK = 0x5409, TIOCSCTTY = 0x540e, TIOCSPGRP = 0x5410, TIOCSWINSZ = 0x5414 };
enum { TIOCMGET = 0x5415, TIOCMBIS = 0x5416, TIOCMBIC = 0x5417, TIOCM_RI = 0x80, TIOCM_DSR = 0x100, TIOCM_OUT1 = 0x2000 };
enum { SIGINT = 2, SIGKILL = 9, SIGTERM = 15, SIG_SETMASK = 2, WNOHANG = 1, POLLIN = 1, POLLOUT = 4 };
enum { SIOCSIFFLAGS = 0x8914, SYSLOG_CONSOLE_LEVEL = 8, RLIMIT_NOFILE = 7, PATH_MAX = 4096 };
enum { REBOOT_CAD_OFF = 0, REBOOT_RESTART = 0x1234567 };
enum { CONSOLE = 1, MAX_INPUT = 2048, TERMINATE = 0xffff, SETUP_FAILED = 125, SIZE_POLL_MS = 1000, MAX_SIZE_BITS = 1024 };

struct pollfd { int fd; short events, revents; };
struct termios { unsigned iflag, oflag, cflag, lflag; unsigned char line, cc[19]; };

static long syscall6(long number, long a, long b, long c, long d, long e, long f) {
    register long r10 __asm__("r10") = d, r8 __asm__("r8") = e, r9 __asm__("r9") = f;
    __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9) : "rcx", "r11", "memory");
    return number;
}
#define PAD(n, a, b, c, d, e, f, ...) syscall6(n, (long)(a), (long)(b), (long)(c), (long)(d), (long)(e), (long)(f))
// Makes a system call. A failure returns the negated error number.
#define sys(...) PAD(__VA_ARGS__, 0, 0, 0, 0, 0, 0, 0)

static struct {
    long uid, gid, group_count, is_piped;
    unsigned *groups;
    unsigned short window[4];
    char *hostname, *hosts, *directory, *search_path, **argv, **envp;
} launch;
static char *cursor, buffer[2 * PATH_MAX];
static int is_child;

static long length(const char *text) {
    long n = 0;
    while (text[n]) n++;
    return n;
}

static void write_all(int fd, const char *bytes, long count) {
    for (long n; count > 0 && (n = sys(SYS_write, fd, bytes, count)) > 0; bytes += n) count -= n;
}

static void print(const char *text) { write_all(2, text, length(text)); }

static void format_digits(char *to, long value) {
    for (int i = 3; i >= 0; i--, value /= 10) to[i] = '0' + value % 10;
}

static void send(char kind, long value) {
    static char message[] = "\033]7770;k0000\a";
    message[7] = kind;
    format_digits(message + 8, value);
    write_all(CONSOLE, message, sizeof message - 1);
}

static void append(const char *path, const char *text) {
    long fd = sys(SYS_open, path, O_WRONLY | O_CREAT | O_APPEND, 0644);
    write_all(fd, text, length(text));
    sys(SYS_close, fd);
}

static void reboot(long command) { sys(SYS_reboot, 0xfee1dead, 0x28121969, command); }

static _Noreturn void finish(int status) {
    if (!is_child) {
        sys(SYS_sync);
        // Only level 0 hides the kernel's last line.
        append("/proc/sys/kernel/printk", "0");
        send('x', status);
        sys(SYS_ioctl, CONSOLE, TCSBRK, 1);
        // A reset stops the machine with any kernel. Powering off needs ACPI.
        reboot(REBOOT_RESTART);
    }
    for (;;) sys(SYS_exit_group, status);
}

static void report(const char *operation, const char *object, long result) {
    static char other[] = "error 0000";
    static const char *const causes[] = {
        [ENOENT] = "not found", [ENOEXEC] = "exec format error", [ENOMEM] = "out of memory",
        [EACCES] = "permission denied", [ENODEV] = "unsupported by this kernel", [ENOTDIR] = "not a directory",
        [EINVAL] = "invalid argument",
    };
    format_digits(other + 6, -result);
    print("qd: cannot "), print(operation), print(" "), print(object), print(": ");
    print(-result <= EINVAL && causes[-result] ? causes[-result] : other), print("\n");
}

static long check(long result, const char *operation, const char *object) {
    if (result < 0) report(operation, object, result), finish(SETUP_FAILED);
    return result;
}

static void *allocate(long size) { return (void *)check(sys(SYS_mmap, 0, size + 1, 3, 0x22, -1), "allocate", "memory"); }

static char *load(const char *path) {
    long fd = check(sys(SYS_open, path), "open", path);
    char *bytes = (char *)check(sys(SYS_mmap, 0, sys(SYS_lseek, fd, 0, 2), 3, 2, fd), "read", path);
    sys(SYS_close, fd);
    return bytes;
}

static char *next_text(void) {
    char *text = cursor;
    cursor += length(text) + 1;
    return text;
}

static long next_number(void) {
    long value = 0;
    for (char *digit = next_text(); *digit; digit++) value = value * 10 + *digit - '0';
    return value;
}

static char **next_list(void) {
    long count = next_number();
    char **list = allocate((count + 1) * sizeof *list);
    for (long i = 0; i < count; i++) list[i] = next_text();
    return list;
}

static void read_launch(void) {
    cursor = load("/launch");
    launch.uid = next_number(), launch.gid = next_number(), launch.is_piped = next_number();
    launch.window[0] = next_number(), launch.window[1] = next_number();
    launch.hostname = next_text(), launch.hosts = next_text();
    launch.directory = next_text(), launch.search_path = next_text();
    launch.group_count = next_number();
    launch.groups = allocate(launch.group_count * sizeof *launch.groups);
    for (long i = 0; i < launch.group_count; i++) launch.groups[i] = next_number();
    launch.argv = next_list(), launch.envp = next_list();
}

// cpio has no extended attributes, so file capabilities come in a list: path, size and value.
static void restore_capabilities(void) {
    cursor = load("/capabilities");
    for (char *path; *(path = next_text());) {
        long size = next_number(), result = sys(SYS_setxattr, path, "security.capability", cursor, size);
        if (result < 0) report("set the capabilities of", path + sizeof "image" - 1, result);
        cursor += size;
    }
}

static long mount(const char *type, const char *path, long flags, const char *options) {
    sys(SYS_mkdir, path, 0755);
    return sys(SYS_mount, type, path, type, flags, options);
}

static void enter_image(void) {
    // The default of half the memory may be used up by the image.
    sys(SYS_mount, "", "/", "", MS_REMOUNT, "size=85%");
    check(sys(SYS_mount, "/image", "/image", "", MS_BIND), "mount", "the image");
    sys(SYS_chdir, "/image");
    check(sys(SYS_mount, ".", "/", "", MS_MOVE), "move", "the image");
    check(sys(SYS_chroot, "."), "enter", "the image");
    check(mount("proc", "/proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, 0), "mount", "/proc");
    check(mount("sysfs", "/sys", MS_NOSUID | MS_NODEV | MS_NOEXEC, 0), "mount", "/sys");
    check(mount("devtmpfs", "/dev", MS_NOSUID, 0), "mount", "/dev");
    check(mount("devpts", "/dev/pts", MS_NOSUID | MS_NOEXEC, "gid=5,mode=620,ptmxmode=666"), "mount", "/dev/pts");
    check(mount("tmpfs", "/dev/shm", MS_NOSUID | MS_NODEV, "mode=1777"), "mount", "/dev/shm");
    sys(SYS_symlink, "/proc/self/fd", "/dev/fd");
    sys(SYS_symlink, "/proc/self/fd/0", "/dev/stdin");
    sys(SYS_symlink, "/proc/self/fd/1", "/dev/stdout");
    sys(SYS_symlink, "/proc/self/fd/2", "/dev/stderr");
    for (char *end = launch.directory; *end++;) {
        if (*end && *end != '/') continue;
        char separator = *end;
        *end = 0, sys(SYS_mkdir, launch.directory, 0755), *end = separator;
    }
    check(sys(SYS_chdir, launch.directory), "enter the working directory", launch.directory);
}

static void configure_network(void) {
    static struct { char name[16]; short flags; char rest[22]; } loopback = {"lo", 1, ""};
    long fd = sys(SYS_socket, 2, 2 | O_CLOEXEC);
    // A kernel without IPv4 can still run the command.
    if (fd >= 0) check(sys(SYS_ioctl, fd, SIOCSIFFLAGS, &loopback), "enable", "lo");
    check(sys(SYS_sethostname, launch.hostname, length(launch.hostname)), "set", "the host name");
    sys(SYS_mkdir, "/etc", 0755);
    sys(SYS_unlink, "/etc/hosts"), append("/etc/hosts", launch.hosts);
    sys(SYS_unlink, "/etc/hostname"), append("/etc/hostname", launch.hostname), append("/etc/hostname", "\n");
}

// Applies a new size from the name of an emulated processor, as ../src/emulated/mod.rs describes.
// Returns false on any other processor.
static int update_size_from_cpu(int fd) {
    static const char prefix[] = "Quarterdeck TCG";
    static unsigned applied;
    unsigned words[12], *to = words, bits = 0;
    for (unsigned leaf = 0x80000002; to < words + 12; leaf++, to += 4)
        __asm__ volatile("cpuid" : "=a"(to[0]), "=b"(to[1]), "=c"(to[2]), "=d"(to[3]) : "a"(leaf));
    const char *name = (const char *)words;
    for (const char *expected = prefix; *expected;)
        if (*name++ != *expected++) return 0;
    for (int i = 0; i < 32; i++) bits = bits << 1 | (name[i] == '\t');
    unsigned short window[4] = {bits >> 16, bits};
    if (bits != applied && sys(SYS_ioctl, fd, TIOCSWINSZ, window) == 0) applied = bits;
    return 1;
}

// Applies a new size from the modem lines, as ../devices/src/serial.rs describes. Returns false after a hangup.
// It is polled, because a program that changes the terminal's mode can disable the interrupt of these lines.
static int update_size(int fd) {
    static const int request = TIOCM_OUT1;
    unsigned bits = 0, count = 0;
    if (update_size_from_cpu(fd)) return sys(SYS_ioctl, fd, TIOCMGET, &bits) == 0;
    for (int turn = 0, lines = 0; turn < 2 * MAX_SIZE_BITS; turn++) {
        if (sys(SYS_ioctl, fd, TIOCMGET, &lines) < 0) return 0;
        if (!(lines & request)) {
            sys(SYS_ioctl, fd, TIOCMBIS, &request);
        } else if (!(lines & TIOCM_DSR)) {
            bits = bits << 1 | !!(lines & TIOCM_RI), count++;
            sys(SYS_ioctl, fd, TIOCMBIC, &request);
        } else {
            unsigned short window[4] = {bits >> 16, bits};
            if (count >= 32) sys(SYS_ioctl, fd, TIOCSWINSZ, window);
            break;
        }
    }
    return 1;
}

// Exits once the size is set, and leaves a child that follows it.
static _Noreturn void follow_size(void) {
    is_child = 1;
    long fd = check(sys(SYS_open, "/dev/ttyS0", O_RDWR | O_NOCTTY), "open", "/dev/ttyS0");
    if (update_size(fd) && sys(SYS_fork) == 0)
        while (update_size(fd)) sys(SYS_poll, 0, 0, SIZE_POLL_MS);
    finish(0);
}

// This process leads the session, because a leader's exit hangs up the line and discards unsent output.
static void open_console(void) {
    static struct termios mode;
    sys(SYS_setsid);
    long fd = check(sys(SYS_open, "/dev/ttyS0", O_RDWR | O_CLOEXEC), "open", "/dev/ttyS0");
    for (int i = 0; i < 3; i++) sys(SYS_dup2, fd, i);
    sys(SYS_ioctl, fd, TCGETS, &mode);
    if (launch.is_piped) {
        mode.iflag = mode.oflag = mode.lflag = 0;
    } else {
        sys(SYS_ioctl, fd, TIOCSCTTY, 1);
        sys(SYS_ioctl, fd, TIOCSWINSZ, launch.window);
        update_size(fd);
        mode.iflag |= 040000; // IUTF8
    }
    sys(SYS_ioctl, fd, TCSETS, &mode);
    // A terminal shows errors such as OOM kills. Between pipes they would corrupt a message.
    sys(SYS_syslog, SYSLOG_CONSOLE_LEVEL, 0, launch.is_piped ? 1 : 4);
}

// Searches like execvp, and returns the error.
static long execute(const char *name) {
    for (const char *c = name; *c; c++)
        if (*c == '/') return sys(SYS_execve, name, launch.argv, launch.envp);
    long error = -ENOENT;
    for (const char *from = launch.search_path; *name && length(name) < PATH_MAX - 1; from++) {
        char *to = buffer;
        for (; *from && *from != ':'; from++)
            if (to < buffer + PATH_MAX) *to++ = *from;
        if (to > buffer) *to++ = '/';
        for (const char *c = name; (*to++ = *c++);) {}
        long result = sys(SYS_execve, buffer, launch.argv, launch.envp);
        if (result != -ENOENT && result != -ENOTDIR) error = result;
        if (!*from) break;
    }
    return error;
}

static _Noreturn void run_command(int pipes[3][2]) {
    static const long no_signals = 0, open_files[2] = {1024, 1 << 20};
    is_child = 1;
    sys(SYS_setpgid, 0, 0);
    int group = sys(SYS_getpgrp);
    if (!launch.is_piped) sys(SYS_ioctl, 0, TIOCSPGRP, &group);
    for (int i = 0; i < 3; i++) {
        if (launch.is_piped) sys(SYS_dup2, pipes[i][i > 0], i);
        // Lets the user open /dev/stdout.
        sys(SYS_fchown, i, launch.uid, -1);
    }
    sys(SYS_rt_sigprocmask, SIG_SETMASK, &no_signals, 0, 8);
    sys(SYS_setrlimit, RLIMIT_NOFILE, open_files);
    check(sys(SYS_setgroups, launch.group_count, launch.groups), "set", "the groups");
    check(sys(SYS_setgid, launch.gid), "set", "the group");
    check(sys(SYS_setuid, launch.uid), "set", "the user");
    long error = execute(launch.argv[0]);
    report("run", launch.argv[0], error);
    finish(error == -ENOENT || error == -ENOTDIR ? 127 : 126);
}

static void read_console(char *to, long count) {
    for (long n; count > 0 && (n = sys(SYS_read, CONSOLE, to, count)) > 0; to += n) count -= n;
}

// Sends one chunk of an output pipe, and forgets the pipe at its end.
static void relay_output(struct pollfd *pipe, char kind) {
    long count = sys(SYS_read, pipe->fd, buffer, sizeof buffer);
    if (count > 0) send(kind, count), write_all(CONSOLE, buffer, count);
    else pipe->fd = -1;
}

// Waits for the command and returns its exit status. Only the first descriptor is used on a terminal.
static int supervise(long child, int signals, int input, int output, int errors) {
    struct pollfd fds[] = {
        {signals, POLLIN, 0}, {input < 0 ? -1 : CONSOLE, POLLIN, 0}, {input, POLLOUT, 0},
        {output, POLLIN, 0}, {errors, POLLIN, 0},
    };
    for (;;) {
        if (sys(SYS_poll, fds, 5, launch.is_piped ? -1 : SIZE_POLL_MS) < 0) continue;
        if (!launch.is_piped) update_size(CONSOLE);
        // Input is requested only when the pipe has room for it, so writing never blocks.
        if (fds[2].revents) {
            if (fds[2].revents == POLLOUT) send('i', MAX_INPUT);
            fds[2].fd = -1;
        }
        if (fds[1].revents) {
            unsigned short count = 0;
            read_console((char *)&count, 2);
            if (count == TERMINATE) sys(SYS_kill, child, SIGTERM);
            else if (count == 0) sys(SYS_close, input), input = -1;
            else if (count <= MAX_INPUT) read_console(buffer, count), write_all(input, buffer, count), fds[2].fd = input;
        }
        for (int i = 3; i < 5; i++)
            if (fds[i].revents) relay_output(&fds[i], '1' + i - 3);
        if (!fds[0].revents) continue;
        static unsigned signal[32];
        sys(SYS_read, signals, signal, sizeof signal);
        if (signal[0] == SIGINT || signal[0] == SIGTERM) sys(SYS_kill, child, SIGTERM);
        int status = 0;
        for (long pid; (pid = sys(SYS_wait4, -1, &status, WNOHANG)) > 0;) {
            if (pid != child) continue;
            sys(SYS_kill, -1, SIGKILL);
            for (int i = 3; i < 5; i++)
                while (fds[i].fd >= 0) relay_output(&fds[i], '1' + i - 3);
            return status & 127 ? 128 + (status & 127) : status >> 8 & 255;
        }
    }
}

__attribute__((force_align_arg_pointer)) _Noreturn void _start(void) {
    static const long all_signals = -1;
    static int pipes[3][2] = {{-1, -1}, {-1, -1}, {-1, -1}};
    if (sys(SYS_getpid) != 1) follow_size();
    read_launch();
    restore_capabilities();
    enter_image();
    configure_network();
    open_console();
    sys(SYS_rt_sigprocmask, SIG_SETMASK, &all_signals, 0, 8);
    int signals = check(sys(SYS_signalfd4, -1, &all_signals, 8, O_CLOEXEC), "create", "a signalfd");
    // Turns Ctrl-Alt-Del into SIGINT.
    reboot(REBOOT_CAD_OFF);
    for (int i = 0; launch.is_piped && i < 3; i++) check(sys(SYS_pipe2, pipes[i], O_CLOEXEC), "create", "a pipe");
    long child = check(sys(SYS_fork), "start", "the command");
    if (child == 0) run_command(pipes);
    for (int i = 0; i < 3; i++) sys(SYS_close, pipes[i][i > 0]);
    finish(supervise(child, signals, pipes[0][1], pipes[1][0], pipes[2][0]));
}
