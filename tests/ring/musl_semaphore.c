/* Usage: musl_semaphore FILE OFFSET
 *
 * Operates on the sem_t at OFFSET in FILE. Each byte on stdin is a command: 'p' for sem_post, or 't' for
 * sem_trywait. The reply is '0' on success, and '1' on failure.
 */
#include <fcntl.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

int main(int argc, char **argv)
{
    if (argc != 3) {
        return 2;
    }
    size_t offset = strtoul(argv[2], NULL, 10);
    int fd = open(argv[1], O_RDWR);
    char *file = mmap(NULL, offset + sizeof(sem_t), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (file == MAP_FAILED) {
        perror(argv[1]);
        return 1;
    }
    sem_t *semaphore = (sem_t *)(file + offset);
    char command;
    while (read(STDIN_FILENO, &command, 1) == 1) {
        int result = command == 'p' ? sem_post(semaphore) : sem_trywait(semaphore);
        if (write(STDOUT_FILENO, result == 0 ? "0" : "1", 1) != 1) {
            return 1;
        }
    }
    return 0;
}
