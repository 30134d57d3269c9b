// Spends its time below functions whose names need demangling. It follows the protocol of workload.c.
#include <signal.h>
#include <sys/prctl.h>
#include <unistd.h>

namespace shop {
struct Item {};

template <typename T, int N> struct Cart {
    void total(const T &, unsigned long rounds) const {
        for (volatile unsigned long i = 0; i < rounds; i = i + 1) {
        }
    }
};

void checkout(Item *item, const char *, double) { Cart<Item, 3>().total(*item, 1000000); }
} // namespace shop

extern "C" void rust_function() asm("_ZN4shop5store4open17h0123456789abcdefE");
void rust_function() {
    shop::Item item;
    shop::checkout(&item, "", 0);
}

int main() {
    char byte;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    alarm(300);
    if (write(1, "\n", 1) != 1 || read(0, &byte, 1) != 1) return 1;
    for (;;) rust_function();
}
