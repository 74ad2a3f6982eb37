/* A library for LD_PRELOAD that delays each read of an InnoDB page. See slow_disk.rs. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define PAGE_BYTES 16384

/* The file that the server shares with the test. */
static struct {
    _Atomic uint64_t delay_ns;
    _Atomic uint64_t total_delay_ns;
} *shared;

__attribute__((constructor)) static void map_shared_file(void) {
    int file = open(SHARED_FILE, O_RDWR);
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) {
        abort();
    }
    close(file);
}

ssize_t pread64(int file, void *buffer, size_t bytes, off64_t offset) {
    uint64_t delay = shared && bytes == PAGE_BYTES ? shared->delay_ns : 0;
    if (delay > 0) {
        struct timespec time = {.tv_sec = delay / 1000000000, .tv_nsec = delay % 1000000000};
        nanosleep(&time, NULL);
        shared->total_delay_ns += delay;
    }
    return syscall(SYS_pread64, file, buffer, bytes, offset);
}

ssize_t pread(int file, void *buffer, size_t bytes, off_t offset) {
    return pread64(file, buffer, bytes, offset);
}
