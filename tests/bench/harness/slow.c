/* A disk that takes 3 ms longer to sync, for whoever is started with this library in
 * LD_PRELOAD. The real sync still happens. */
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int late(long call, int file)
{
    nanosleep(&(struct timespec){.tv_nsec = 3000000}, NULL);
    return (int)syscall(call, file);
}

int fsync(int file)
{
    return late(SYS_fsync, file);
}

int fdatasync(int file)
{
    return late(SYS_fdatasync, file);
}
