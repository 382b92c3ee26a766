/*
 * An edge coverage runtime for `python -m fuzz --guided`. Whenever the instrumented program takes an edge,
 * we record it in the file named by COROSYNC_EDGES, which the fuzzer also maps. Without that variable,
 * nothing is recorded.
 *
 * With -fsanitize-coverage=trace-pc, gcc calls __sanitizer_cov_trace_pc() in every basic block. An edge is a pair of
 * consecutive return addresses, hashed into EDGES one-byte slots. Addresses must be the same in every run, so the
 * program must run without address space randomization. Only the thread that loaded this library is recorded,
 * because corosync's other threads do not handle client input.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum { EDGES = 1 << 16 };

static uint8_t unused[EDGES];
static uint8_t *taken = unused;
static __thread uintptr_t previous;
static __thread int is_recording;

__attribute__((constructor)) static void map_edges(void)
{
	const char *path = getenv("COROSYNC_EDGES");
	int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;

	is_recording = 1;
	if (file < 0)
		return;
	if (lseek(file, 0, SEEK_END) >= EDGES) {
		void *map = mmap(NULL, EDGES, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
		if (map != MAP_FAILED)
			taken = map;
	}
	close(file);
}

void __sanitizer_cov_trace_pc(void)
{
	uintptr_t here = (uintptr_t)__builtin_return_address(0);

	if (!is_recording)
		return;
	here = (here >> 4) ^ (here << 12);
	taken[(here ^ previous) % EDGES] = 1;
	previous = here >> 1;
}
