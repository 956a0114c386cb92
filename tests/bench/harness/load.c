/* A load generator that is not the bottleneck: one thread, epoll, no copies.
 *
 * Producers send XADD, up to `pipeline` of them unanswered. Consumers repeat
 * XREADGROUP COUNT n BLOCK 10000 and one XACK of all they got. A producer pauses
 * while `window` messages are added and not yet acked, so that the servers compared
 * keep an equal backlog. Every value starts with the time it was sent at.
 *
 * Mode xadd has producers only. Mode drain has consumers only, which send an XACK and
 * the next XREADGROUP at once. Mode work has workers, as many as `consumers`: they do
 * so too, with `count` XADDs before the XREADGROUP, and walk over `streams` streams,
 * key:0 and on; each has its own ones where there are enough.
 *
 * In mode loop with `reads` above 0, producers add to `streams` streams in turn, and a
 * consumer names `reads` of them in each XREADGROUP. With `words`, a consumer runs that
 * command before each XREADGROUP. Mode list is a loop of LPUSH and BRPOP.
 *
 * With `tags` above 0, an entry has a second field, tag, which counts up to that number
 * again and again. Mode repeat has producers only, which send the commands in `words`,
 * with a word ; between two. There a # at the end of a word is a number of 19 digits,
 * and a word ? one of 12: the first differs for each message, and neither ascends.
 *
 * Values are zeros, or random bytes if `noise` is 1. Unless `user` is empty, every
 * connection signs in with `password` before the clock starts.
 *
 * usage: load port key xadd|loop|list|drain|work|repeat producers consumers count
 *             pipeline messages bytes streams tags reads window noise user password
 *             [words ...]
 * output: one line, names and numbers, see main (trip: from the XADD to the delivery)
 */
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { PIPELINE_MAX = 1024, COUNT_MAX = 1024, READS_MAX = 128 };
static const uint64_t STALLED_NS = 20000000000u;
enum { BUCKETS_PER_OCTAVE = 32, OCTAVES = 64 };

struct buffer {
    char *bytes;
    size_t start, end, size;
};

struct connection {
    int socket;
    int number;
    int stream, unadded; /* of a worker: where it is, XADDs without a reply */
    int acks_awaited;
    int replies; /* to the commands of a producer's oldest message, so far */
    bool produces, writes_blocked, awaits_words;
    struct buffer in, out;
    uint64_t sent_ns[PIPELINE_MAX]; /* ring: when each unanswered XADD was sent */
    unsigned sent, answered;
};

/* Latencies, in buckets 3% wide. */
struct histogram {
    uint64_t buckets[OCTAVES * BUCKETS_PER_OCTAVE];
    uint64_t count;
};

static struct {
    int port, producers, consumers, count, pipeline, value_bytes, streams, tags, words;
    int reads, commands; /* commands: in a message */
    char **word;
    const char *key, *user, *password;
    bool loop, lists, works, at_once; /* at_once: XACK and the next poll */
    bool noise;
    uint64_t messages, window;
} options;

static char payload[65536];
static uint64_t sent, added, acked;
static struct histogram adds, trips;
static struct connection *connections;
static int poller;

static void fail(const char *what)
{
    fprintf(stderr, "load: %s\n", what);
    exit(1);
}

static void check(bool worked, const char *what)
{
    if (!worked) {
        perror(what);
        exit(1);
    }
}

static uint64_t now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

/* ---- latencies ---- */

static void record(struct histogram *histogram, uint64_t ns)
{
    int octave = ns < BUCKETS_PER_OCTAVE ? 0 : 59 - __builtin_clzll(ns);
    int step = (int)(ns >> (octave ? octave - 1 : 0)) % BUCKETS_PER_OCTAVE;
    histogram->buckets[octave * BUCKETS_PER_OCTAVE + step]++;
    histogram->count++;
}

static double quantile_us(const struct histogram *histogram, double quantile)
{
    uint64_t below = 0, wanted = (uint64_t)(quantile * (double)histogram->count);
    for (int at = 0; at < OCTAVES * BUCKETS_PER_OCTAVE; at++) {
        below += histogram->buckets[at];
        if (below > wanted) {
            int octave = at / BUCKETS_PER_OCTAVE;
            uint64_t step = (uint64_t)(at % BUCKETS_PER_OCTAVE);
            if (octave > 0)
                step = (step + BUCKETS_PER_OCTAVE) << (octave - 1);
            return (double)step / 1000.0;
        }
    }
    return 0;
}

/* ---- sockets ---- */

static void reserve(struct buffer *buffer, size_t bytes)
{
    if (buffer->start == buffer->end)
        buffer->start = buffer->end = 0;
    if (buffer->end + bytes <= buffer->size)
        return;
    memmove(buffer->bytes, buffer->bytes + buffer->start, buffer->end - buffer->start);
    buffer->end -= buffer->start;
    buffer->start = 0;
    while (buffer->end + bytes > buffer->size)
        buffer->size = buffer->size ? buffer->size * 2 : 65536;
    buffer->bytes = realloc(buffer->bytes, buffer->size);
    check(buffer->bytes != NULL, "realloc");
}

static void put(struct connection *to, const void *bytes, size_t length)
{
    reserve(&to->out, length);
    memcpy(to->out.bytes + to->out.end, bytes, length);
    to->out.end += length;
}

static void put_bulk(struct connection *to, const void *bytes, size_t length)
{
    char header[32];
    put(to, header, (size_t)sprintf(header, "$%zu\r\n", length));
    put(to, bytes, length);
    put(to, "\r\n", 2);
}

static void put_word(struct connection *to, const char *word)
{
    put_bulk(to, word, strlen(word));
}

static void put_number(struct connection *to, int number)
{
    char word[16];
    put_bulk(to, word, (size_t)sprintf(word, "%d", number));
}

static void put_length(struct connection *to, int words)
{
    char header[32];
    put(to, header, (size_t)sprintf(header, "*%d\r\n", words));
}

static void watch(struct connection *who, int operation, bool for_writing)
{
    struct epoll_event event = {.data.ptr = who};
    event.events = for_writing ? EPOLLIN | EPOLLOUT : EPOLLIN;
    check(epoll_ctl(poller, operation, who->socket, &event) == 0, "epoll_ctl");
}

static void flush_out(struct connection *who)
{
    struct buffer *out = &who->out;
    while (out->start < out->end) {
        size_t left = out->end - out->start;
        ssize_t wrote = send(who->socket, out->bytes + out->start, left,
                             MSG_NOSIGNAL | MSG_DONTWAIT);
        if (wrote < 0 && errno == EAGAIN)
            break;
        check(wrote > 0, "send");
        out->start += (size_t)wrote;
    }
    bool blocked = out->start < out->end;
    if (blocked != who->writes_blocked)
        watch(who, EPOLL_CTL_MOD, blocked);
    who->writes_blocked = blocked;
}

static void sign_in(struct connection *who)
{
    char reply[sizeof "+OK\r\n" - 1];
    put_length(who, 3);
    put_word(who, "AUTH");
    put_word(who, options.user);
    put_word(who, options.password);
    flush_out(who);
    if (recv(who->socket, reply, sizeof reply, MSG_WAITALL) <= 0 || reply[0] != '+')
        fail("the user cannot sign in");
}

static void open_connection(struct connection *who)
{
    struct sockaddr_in address = {.sin_family = AF_INET};
    int on = 1;
    address.sin_port = htons((uint16_t)options.port);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    who->socket = socket(AF_INET, SOCK_STREAM, 0);
    check(connect(who->socket, (void *)&address, sizeof address) == 0, "connect");
    setsockopt(who->socket, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    watch(who, EPOLL_CTL_ADD, false);
    if (*options.user)
        sign_in(who);
}

/* ---- replies ---- */

/* A whole line at `at`, whose number is put in `number`; NULL: not all there. */
static const char *line_after(const char *at, const char *end, long *number)
{
    const char *newline = at < end ? memchr(at, '\n', (size_t)(end - at)) : NULL;
    if (newline == NULL)
        return NULL;
    if (*at == '-') {
        fprintf(stderr, "load: %.*s\n", (int)(newline - at), at);
        exit(1);
    }
    *number = strtol(at + 1, NULL, 10);
    return newline + 1;
}

/* The bulk string at `*at`, which moves past it; NULL: not all there. */
static const char *take_bulk(const char **at, const char *end, long *length)
{
    const char *bytes = line_after(*at, end, length);
    if (bytes == NULL || end - bytes < *length + 2)
        return NULL;
    *at = bytes + *length + 2;
    return bytes;
}

/* Past the reply at `at`, or NULL: not all there. A nil means that no work was done. */
static const char *skip_reply(const char *at, const char *end)
{
    long number;
    const char *next = line_after(at, end, &number);
    if (next == NULL || (*at != '$' && *at != '*'))
        return next;
    if (number < 0)
        fail("a reply is nil");
    if (*at == '$')
        return end - next < number + 2 ? NULL : next + number + 2;
    while (next != NULL && number-- > 0)
        next = skip_reply(next, end);
    return next;
}

struct bulk {
    const char *bytes;
    long length;
};

/* What XREADGROUP has delivered from one stream. */
struct batch {
    int count;
    struct bulk key, ids[COUNT_MAX];
    uint64_t times_ns[COUNT_MAX];
};

/* One stream of XREADGROUP's reply at `at`; past it, or NULL: not all there. */
static const char *take_batch(const char *at, const char *end, struct batch *batch)
{
    struct bulk *ids = batch->ids;
    long pair, entries, fields, length;
    if (!(at = line_after(at, end, &pair)) ||
        !(batch->key.bytes = take_bulk(&at, end, &batch->key.length)) ||
        !(at = line_after(at, end, &entries)))
        return NULL;
    for (long n = 0; n < entries; n++) {
        const char *value;
        if (!(at = line_after(at, end, &pair)) ||
            !(ids[n].bytes = take_bulk(&at, end, &ids[n].length)) ||
            !(at = line_after(at, end, &fields)) || !take_bulk(&at, end, &length) ||
            !(value = take_bulk(&at, end, &length)))
            return NULL;
        memcpy(&batch->times_ns[n], value, sizeof batch->times_ns[n]);
        for (; fields > 2; fields--)
            if (!take_bulk(&at, end, &length))
                return NULL;
    }
    batch->count = (int)entries;
    return at;
}

/* ---- producers and consumers ---- */

static void put_key(struct connection *who, int stream)
{
    char key[256];
    snprintf(key, sizeof key, "%s:%d", options.key, stream);
    put_word(who, options.works || options.reads ? key : options.key);
}

static void add(struct connection *who, uint64_t now)
{
    if (options.reads)
        who->stream = (int)(sent % (uint64_t)options.streams);
    sent++;
    memcpy(payload, &now, sizeof now);
    put_length(who, options.tags ? 7 : 5);
    put_word(who, "XADD");
    put_key(who, who->stream);
    put_word(who, "*");
    put_word(who, "f");
    put_bulk(who, payload, (size_t)options.value_bytes);
    if (options.tags) {
        put_word(who, "tag");
        put_number(who, (int)(sent % (uint64_t)options.tags));
    }
}

static void push(struct connection *who)
{
    sent++;
    put_length(who, 3);
    put_word(who, "LPUSH");
    put_word(who, options.key);
    put_bulk(who, payload, (size_t)options.value_bytes);
}

/* One of `words`, with the message's number in place of # or ?. */
static void put_filled_in(struct connection *who, const char *word, uint64_t message)
{
    unsigned long long mixed = message * 0x9E3779B97F4A7C15u % (1ull << 63);
    int last = (int)strlen(word) - 1;
    char filled[256];
    if (last >= 0 && word[last] == '#') {
        snprintf(filled, sizeof filled, "%.*s%019llu", last, word, mixed);
        word = filled;
    } else if (strcmp(word, "?") == 0) {
        sprintf(filled, "%llu", mixed >> 24);
        word = filled;
    }
    put_word(who, word);
}

static void put_commands(struct connection *who, uint64_t message)
{
    for (int first = 0, end = 0; first < options.words; first = ++end) {
        while (end < options.words && strcmp(options.word[end], ";") != 0)
            end++;
        put_length(who, end - first);
        for (int n = first; n < end; n++)
            put_filled_in(who, options.word[n], message);
    }
}

static void produce(struct connection *who)
{
    while (who->sent - who->answered < (unsigned)options.pipeline &&
           sent < options.messages &&
           (!options.loop || sent - acked < options.window)) {
        uint64_t now = now_ns();
        who->sent_ns[who->sent++ % PIPELINE_MAX] = now;
        if (options.lists)
            push(who);
        else if (options.words && !options.loop)
            put_commands(who, ++sent);
        else
            add(who, now);
    }
    flush_out(who);
}

static void poll_group(struct connection *who)
{
    int keys = options.reads ? options.reads : 1;
    char name[32];
    sprintf(name, "consumer-%d", who->number);
    for (; options.works && who->unadded < options.count; who->unadded++)
        add(who, now_ns());
    put_length(who, 9 + 2 * keys);
    put_word(who, "XREADGROUP");
    put_word(who, "GROUP");
    put_word(who, "g");
    put_word(who, name);
    put_word(who, "COUNT");
    put_number(who, options.count);
    put_word(who, "BLOCK");
    put_word(who, "10000");
    put_word(who, "STREAMS");
    for (int n = 0; n < keys; n++)
        put_key(who, (who->stream + n * (options.streams / keys)) % options.streams);
    for (int n = 0; n < keys; n++)
        put_word(who, ">");
}

static void ask_for_work(struct connection *who)
{
    if (options.lists) {
        put_length(who, 3);
        put_word(who, "BRPOP");
        put_word(who, options.key);
        put_word(who, "0");
    } else if (options.words) {
        put_commands(who, sent);
        who->awaits_words = true;
    } else {
        poll_group(who);
    }
}

static void ack(struct connection *who, const struct batch *batch)
{
    uint64_t now = now_ns();
    put_length(who, 3 + batch->count);
    put_word(who, "XACK");
    put_bulk(who, batch->key.bytes, (size_t)batch->key.length);
    put_word(who, "g");
    for (int n = 0; n < batch->count; n++) {
        put_bulk(who, batch->ids[n].bytes, (size_t)batch->ids[n].length);
        record(&trips, now - batch->times_ns[n]);
    }
    who->acks_awaited++;
}

static void next_stream(struct connection *who)
{
    who->stream += options.consumers;
    if (who->stream >= options.streams)
        who->stream = who->number % options.streams;
}

/* The reply of XREADGROUP; past it, or NULL: not all there. */
static const char *take_entries(struct connection *who, const char *at, const char *end)
{
    static struct batch batches[READS_MAX];
    long streams;
    if (!(at = line_after(at, end, &streams)))
        return NULL;
    for (long n = 0; n < streams; n++)
        if (!(at = take_batch(at, end, &batches[n])))
            return NULL;
    for (long n = 0; n < streams; n++)
        if (batches[n].count > 0)
            ack(who, &batches[n]);
    if (options.works)
        next_stream(who);
    if (who->acks_awaited == 0 || options.at_once)
        ask_for_work(who);
    return at;
}

/* One reply to a consumer; past it, or NULL: not all there. */
static const char *consume(struct connection *who, const char *at, const char *end)
{
    long number;
    if (who->acks_awaited > 0) {
        if (!(at = line_after(at, end, &number)))
            return NULL;
        acked += (uint64_t)number;
        if (--who->acks_awaited == 0 && !options.at_once)
            ask_for_work(who);
    } else if (who->unadded > 0) {
        if (!take_bulk(&at, end, &number))
            return NULL;
        who->unadded--;
    } else if (who->awaits_words) {
        if (!(at = skip_reply(at, end)))
            return NULL;
        who->awaits_words = false;
        poll_group(who);
    } else if (options.lists) {
        if (!(at = skip_reply(at, end)))
            return NULL;
        acked++;
        ask_for_work(who);
    } else {
        at = take_entries(who, at, end);
    }
    return at;
}

/* A producer's message is added with the reply to its last command. */
static void count_reply(struct connection *who)
{
    if (++who->replies < options.commands)
        return;
    who->replies = 0;
    record(&adds, now_ns() - who->sent_ns[who->answered++ % PIPELINE_MAX]);
    added++;
}

static void receive(struct connection *who)
{
    struct buffer *in = &who->in;
    const char *next;
    reserve(in, 65536);
    ssize_t got = recv(who->socket, in->bytes + in->end, in->size - in->end, 0);
    if (got == 0)
        fail("the server closed the connection");
    check(got > 0, "recv");
    in->end += (size_t)got;
    for (;;) {
        const char *at = in->bytes + in->start, *end = in->bytes + in->end;
        if (who->produces) {
            if (!(next = skip_reply(at, end)))
                break;
            count_reply(who);
        } else if (at == end || !(next = consume(who, at, end))) {
            break;
        }
        in->start = (size_t)(next - in->bytes);
    }
}

/* Answers make room for more: each producer that may go on does. */
static void go_on(struct connection *who)
{
    if (who->produces)
        produce(who);
    else
        flush_out(who);
    for (int n = 0; n < options.producers && !who->produces; n++)
        if (connections[n].sent == connections[n].answered)
            produce(&connections[n]);
}

static void run(void)
{
    struct epoll_event events[256];
    uint64_t done = 0, done_ns = now_ns();
    while ((options.consumers ? acked : added) < options.messages) {
        int count = epoll_wait(poller, events, 256, 1000);
        check(count >= 0 || errno == EINTR, "epoll_wait"); /* It may be stopped. */
        if (added + acked > done) {
            done = added + acked;
            done_ns = now_ns();
        } else if (now_ns() - done_ns > STALLED_NS) {
            fail("no message was added or acked for 20 seconds");
        }
        for (int n = 0; n < count; n++) {
            struct connection *who = events[n].data.ptr;
            if (events[n].events & ~(uint32_t)EPOLLOUT)
                receive(who);
            go_on(who);
        }
    }
}

static void read_options(int words, char **word)
{
    if (words < 17)
        fail("too few arguments: see the top of load.c");
    options.port = atoi(word[1]);
    options.key = word[2];
    options.lists = strcmp(word[3], "list") == 0;
    options.loop = options.lists || strcmp(word[3], "loop") == 0;
    options.works = strcmp(word[3], "work") == 0;
    options.at_once = options.works || strcmp(word[3], "drain") == 0;
    options.producers = options.at_once ? 0 : atoi(word[4]);
    options.consumers = options.loop || options.at_once ? atoi(word[5]) : 0;
    options.count = atoi(word[6]);
    options.pipeline = atoi(word[7]);
    options.messages = strtoull(word[8], NULL, 10);
    options.value_bytes = atoi(word[9]);
    options.streams = atoi(word[10]);
    options.tags = atoi(word[11]);
    options.reads = atoi(word[12]);
    options.window = strtoull(word[13], NULL, 10);
    options.noise = atoi(word[14]);
    options.user = word[15];
    options.password = word[16];
    options.word = word + 17;
    options.words = words - 17;
    options.commands = 1;
    for (int n = 0; n < options.words; n++)
        options.commands += strcmp(options.word[n], ";") == 0;
    if (options.consumers && options.commands > 1)
        fail("consumers run only one command before a read");
    if (options.reads > READS_MAX || options.reads > options.streams)
        fail("reads is at most 128, and at most streams");
    if (options.count > COUNT_MAX || options.pipeline > PIPELINE_MAX)
        fail("count and pipeline are at most 1024");
    if (options.value_bytes < 8 || options.value_bytes > 65536)
        fail("values have 8 to 65536 bytes");
}

int main(int words, char **word)
{
    read_options(words, word);
    for (int n = 0; options.noise && n < options.value_bytes; n++)
        payload[n] = (char)rand();
    int total = options.producers + options.consumers;
    connections = calloc((size_t)total, sizeof *connections);
    poller = epoll_create1(0);
    check(connections != NULL && poller >= 0, "setup");
    for (int n = 0; n < total; n++) {
        connections[n].number = n;
        connections[n].stream = n % options.streams;
        connections[n].produces = n < options.producers;
        open_connection(&connections[n]);
    }
    uint64_t start = now_ns();
    for (int n = total - 1; n >= 0; n--) {
        if (!connections[n].produces)
            ask_for_work(&connections[n]);
        go_on(&connections[n]);
    }
    run();
    double seconds = (double)(now_ns() - start) / 1e9;
    printf("messages %llu seconds %.6f add_p50_us %.0f add_p99_us %.0f "
           "add_p999_us %.0f trip_p50_us %.0f trip_p99_us %.0f\n",
           (unsigned long long)options.messages, seconds, quantile_us(&adds, 0.5),
           quantile_us(&adds, 0.99), quantile_us(&adds, 0.999),
           quantile_us(&trips, 0.5), quantile_us(&trips, 0.99));
    return 0;
}
