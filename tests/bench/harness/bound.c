/* The least that a server of one thread must do for the load of load.c: take what
 * came, write and sync once a turn, answer. It keeps no entries, checks nothing, and
 * can only be that load's server. No real one is faster on the same machine.
 *
 * usage: bound file
 * output: the address it listens on
 */
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

enum { CLIENTS = 4096, EVENTS = 128, VALUE_BYTES = 100 };
enum { ENTRY_BYTES = 170, ID_BYTES = 16 }; /* in the journal */
enum { FILE_BYTES = 64 << 20, BLOCK_BYTES = 512 };

struct client {
    int socket, wanted; /* entries, of one that waits for some */
    bool answered;
    size_t received, unsent;
    char in[1 << 17], out[1 << 19];
};

static struct client *clients[CLIENTS];
static struct client *waiting[CLIENTS], *answered[CLIENTS];
static int waiters, answers;
static long added, delivered;
static size_t unwritten;

static void check(bool worked, const char *what)
{
    if (!worked) {
        perror(what);
        exit(1);
    }
}

static void answer(struct client *to, const char *bytes, int length)
{
    check(to->unsent + (size_t)length <= sizeof to->out, "replies");
    memcpy(to->out + to->unsent, bytes, (size_t)length);
    to->unsent += (size_t)length;
    if (!to->answered)
        answered[answers++] = to;
    to->answered = true;
}

static void deliver(struct client *to)
{
    char reply[256];
    long count = added - delivered < to->wanted ? added - delivered : to->wanted;
    answer(to, reply, sprintf(reply, "*1\r\n*2\r\n$1\r\nk\r\n*%ld\r\n", count));
    for (; count > 0; count--)
        answer(to, reply,
               sprintf(reply, "*2\r\n$15\r\n%013ld-0\r\n*2\r\n$1\r\nf\r\n$%d\r\n%0*d\r\n",
                       delivered++, VALUE_BYTES, VALUE_BYTES, 0));
}

static void run(struct client *who, char command, int words, int count)
{
    char reply[64];
    if (command == 'D') { /* XADD */
        unwritten += ENTRY_BYTES;
        answer(who, reply, sprintf(reply, "$15\r\n%013ld-0\r\n", added++));
    } else if (command == 'E') { /* XREADGROUP */
        who->wanted = count;
        waiting[waiters++] = who;
    } else if (command == 'C') { /* XACK */
        unwritten += (size_t)(words - 3) * ID_BYTES;
        answer(who, reply, sprintf(reply, ":%d\r\n", words - 3));
    } else {
        answer(who, "+OK\r\n", 5);
    }
    while (waiters > 0 && added > delivered) {
        deliver(waiting[0]);
        memmove(waiting, waiting + 1, (size_t)--waiters * sizeof *waiting);
    }
}

/* The request at `at`; past it, or NULL: not all there. */
static char *take(struct client *who, char *at, char *end)
{
    char *word[6] = {0}, *line = memchr(at, '\n', (size_t)(end - at));
    int words = atoi(at + 1);
    for (int n = 0; n < words; n++) {
        if (line == NULL || line + 1 >= end)
            return NULL;
        at = line + 1;
        line = memchr(at, '\n', (size_t)(end - at));
        if (line == NULL || end - line <= atoi(at + 1) + 2)
            return NULL;
        if (n < 6)
            word[n] = line + 1;
        line += atoi(at + 1) + 2;
    }
    if (line == NULL)
        return NULL;
    run(who, word[0][0] == 'X' ? word[0][2] : 0, words, words > 5 ? atoi(word[5]) : 0);
    return line + 1;
}

static int without(struct client *who, struct client **list, int count)
{
    int kept = 0;
    for (int n = 0; n < count; n++)
        if (list[n] != who)
            list[kept++] = list[n];
    return kept;
}

static void leave(struct client *who)
{
    waiters = without(who, waiting, waiters);
    answers = without(who, answered, answers);
    clients[who->socket] = NULL;
    close(who->socket);
    free(who);
}

static void receive(struct client *who)
{
    char *at = who->in, *next;
    ssize_t got =
        recv(who->socket, who->in + who->received, sizeof who->in - who->received, 0);
    if (got <= 0) {
        leave(who);
        return;
    }
    who->received += (size_t)got;
    char *end = who->in + who->received;
    while (at < end && (next = take(who, at, end)))
        at = next;
    who->received = (size_t)(end - at);
    memmove(who->in, at, who->received);
}

static void accept_client(int listener, int poller)
{
    int on = 1, sock = accept(listener, NULL, NULL);
    check(sock >= 0 && sock < CLIENTS, "accept");
    setsockopt(sock, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    clients[sock] = calloc(1, sizeof *clients[sock]);
    check(clients[sock] != NULL, "calloc");
    clients[sock]->socket = sock;
    struct epoll_event event = {.events = EPOLLIN, .data.fd = sock};
    check(epoll_ctl(poller, EPOLL_CTL_ADD, sock, &event) == 0, "epoll_ctl");
}

/* As felixresp's journal: blocks that were written before, so that a sync is short. */
static void commit(int file)
{
    static char bytes[1 << 20];
    static off_t at;
    if (unwritten == 0)
        return;
    check(unwritten <= sizeof bytes, "a turn's changes");
    if (at + (off_t)sizeof bytes > FILE_BYTES)
        at = 0;
    check(pwrite(file, bytes, unwritten, at) > 0 && fdatasync(file) == 0, "commit");
    at += (off_t)((unwritten + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES);
    unwritten = 0;
}

static int prepare(const char *path)
{
    static char zeros[1 << 20];
    int file = open(path, O_RDWR | O_CREAT, 0600);
    check(file >= 0, path);
    for (int n = 0; n < FILE_BYTES / (int)sizeof zeros; n++)
        check(write(file, zeros, sizeof zeros) == sizeof zeros, path);
    fsync(file);
    return file;
}

int main(int words, char **word)
{
    struct sockaddr_in address = {.sin_family = AF_INET};
    socklen_t length = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0), poller = epoll_create1(0);
    check(words == 2, "usage: bound file");
    int file = prepare(word[1]);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    check(bind(listener, (void *)&address, length) == 0, "bind");
    check(listen(listener, CLIENTS) == 0, "listen");
    getsockname(listener, (void *)&address, &length);
    printf("127.0.0.1:%d\n", ntohs(address.sin_port));
    fflush(stdout);
    struct epoll_event events[EVENTS] = {{.events = EPOLLIN, .data.fd = listener}};
    epoll_ctl(poller, EPOLL_CTL_ADD, listener, &events[0]);
    for (;;) {
        int count = epoll_wait(poller, events, EVENTS, -1);
        for (int n = 0; n < count; n++)
            if (events[n].data.fd == listener)
                accept_client(listener, poller);
            else
                receive(clients[events[n].data.fd]);
        commit(file);
        for (int n = 0; n < answers; n++) {
            struct client *to = answered[n];
            check(send(to->socket, to->out, to->unsent, MSG_NOSIGNAL) > 0, "send");
            to->unsent = 0;
            to->answered = false;
        }
        answers = 0;
    }
}
