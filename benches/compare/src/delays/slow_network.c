/* Relays TCP connections between loopback ports, and delays each direction by half of a round trip.
 *
 *   slow_network COUNTERS_FILE ROUND_TRIP_US LISTEN_PORT TARGET_PORT [LISTEN_PORT TARGET_PORT...]
 *
 * It models no packet loss and no limit on bandwidth. */
#include "tool.h"

#include <errno.h>
#include <malloc.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>

enum {
    SOCKETS_MAX = 1024,
    EVENTS_MAX = 64,
    READ_BYTES_MAX = 256 << 10,
    /* A socket is not read while this much of its data is queued, so that a slow receiver slows the sender. */
    QUEUED_BYTES_MAX = 8 << 20,
};

/* The result of one read. A chunk without bytes marks the end of the connection. */
struct chunk {
    struct chunk *next;
    int64_t due_ns;
    size_t size;
    size_t sent;
    char bytes[];
};

/* A listener, or one end of a relayed connection with the data that was read from it. */
struct end {
    enum { UNUSED, LISTENING, CONNECTED, ENDED } state;
    int target_port;
    int peer;
    bool is_full;
    uint32_t watched_events;
    struct chunk *first;
    struct chunk *last;
    size_t queued_bytes;
};

/* Indexed by descriptor. */
static struct end ends[SOCKETS_MAX];
static int highest_socket;
static int poller;
static int64_t one_way_ns;
static volatile struct counters *counters;

static struct sockaddr_in loopback(int port) {
    return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static void add_socket(int fd, struct end end) {
    if (fd >= SOCKETS_MAX) errx(1, "too many connections");
    if (fd > highest_socket) highest_socket = fd;
    ends[fd] = end;
    ends[fd].watched_events = EPOLLIN;

    struct epoll_event event = {EPOLLIN, {.fd = fd}};
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (fcntl(fd, F_SETFL, O_NONBLOCK) < 0 || epoll_ctl(poller, EPOLL_CTL_ADD, fd, &event) < 0) err(1, "cannot watch a socket");
}

static void drop_first_chunk(struct end *end) {
    struct chunk *chunk = end->first;
    end->first = chunk->next;
    end->queued_bytes -= chunk->size;
    free(chunk);
}

static void close_socket(int fd) {
    while (ends[fd].first) drop_first_chunk(&ends[fd]);
    ends[fd].state = UNUSED;
    close(fd);
}

static void listen_on(int port, int target_port) {
    struct sockaddr_in address = loopback(port);
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
    if (bind(listener, (struct sockaddr *)&address, sizeof address) < 0 || listen(listener, SOMAXCONN) < 0) {
        err(1, "cannot listen on port %d", port);
    }

    add_socket(listener, (struct end){.state = LISTENING, .target_port = target_port});
}

static void accept_connection(int listener) {
    int incoming = accept(listener, nullptr, nullptr);
    if (incoming < 0) return;

    struct sockaddr_in address = loopback(ends[listener].target_port);
    int outgoing = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(outgoing, (struct sockaddr *)&address, sizeof address) < 0) {
        close(incoming);
        close(outgoing);
        return;
    }

    add_socket(incoming, (struct end){.state = CONNECTED, .peer = outgoing});
    add_socket(outgoing, (struct end){.state = CONNECTED, .peer = incoming});
}

static void receive_chunk(int fd, int64_t arrival_ns) {
    struct end *end = &ends[fd];
    struct chunk *chunk = malloc(sizeof *chunk + READ_BYTES_MAX);
    if (!chunk) err(1, "cannot allocate a chunk");

    ssize_t size = recv(fd, chunk->bytes, READ_BYTES_MAX, 0);
    if (size < 0 && errno == EAGAIN) {
        free(chunk);
        return;
    }
    if (size <= 0) {
        size = 0;
        end->state = ENDED;
        epoll_ctl(poller, EPOLL_CTL_DEL, fd, nullptr);
    }

    chunk = realloc(chunk, sizeof *chunk + size);
    *chunk = (struct chunk){.due_ns = arrival_ns + one_way_ns, .size = size};
    *(end->first ? &end->last->next : &end->first) = chunk;
    end->last = chunk;
    end->queued_bytes += size;
    counters->delayed += size;
}

/* Sends the due chunks of `fd` to its peer. Returns the time at which this must be called again. */
static int64_t forward_chunks(int fd) {
    struct end *end = &ends[fd];

    while (end->first && !ends[end->peer].is_full) {
        struct chunk *chunk = end->first;
        if (chunk->due_ns > now_ns()) return chunk->due_ns;

        if (chunk->size == 0) {
            close_socket(end->peer);
            close_socket(fd);
            break;
        }

        ssize_t sent = send(end->peer, chunk->bytes + chunk->sent, chunk->size - chunk->sent, MSG_NOSIGNAL);
        if (sent < 0 && errno == EAGAIN && ends[end->peer].state == CONNECTED) {
            ends[end->peer].is_full = true;
        } else if (sent < 0 || (chunk->sent += sent) == chunk->size) {
            /* After an error the data is lost, and reading from the peer ends the connection. */
            drop_first_chunk(end);
        }
    }

    return NEVER;
}

static void update_watched_events(int fd) {
    struct end *end = &ends[fd];
    uint32_t events = (end->queued_bytes < QUEUED_BYTES_MAX ? EPOLLIN : 0) | (end->is_full ? EPOLLOUT : 0);
    if (events == end->watched_events) return;

    end->watched_events = events;
    epoll_ctl(poller, EPOLL_CTL_MOD, fd, &(struct epoll_event){events, {.fd = fd}});
}

[[noreturn]] static void relay(void) {
    for (;;) {
        int64_t due_ns = NEVER;
        for (int fd = 0; fd <= highest_socket; fd++) {
            int64_t own_due_ns = forward_chunks(fd);
            if (own_due_ns < due_ns) due_ns = own_due_ns;
        }
        for (int fd = 0; fd <= highest_socket; fd++) {
            if (ends[fd].state == CONNECTED) update_watched_events(fd);
        }

        struct epoll_event events[EVENTS_MAX];
        struct timespec timeout;
        int count = epoll_pwait2(poller, events, EVENTS_MAX, timeout_until(due_ns, &timeout), nullptr);
        if (count < 0 && errno != EINTR) err(1, "cannot wait for sockets");

        int64_t arrival_ns = now_ns();
        for (int index = 0; index < count; index++) {
            int fd = events[index].data.fd;
            if (ends[fd].state == LISTENING) {
                accept_connection(fd);
                continue;
            }

            if (events[index].events & ~EPOLLOUT) receive_chunk(fd, arrival_ns);
            /* An ended socket gets no further event, so its peer's chunks must not wait for one. */
            if (events[index].events & EPOLLOUT || ends[fd].state == ENDED) ends[fd].is_full = false;
        }
    }
}

int main(int count, char **arguments) {
    if (count < 5 || count % 2 == 0) errx(2, "expected COUNTERS_FILE ROUND_TRIP_US LISTEN_PORT TARGET_PORT...");
    one_way_ns = 500 * parse_number(arguments[2]);
    counters = map_counters(arguments[1]);
    counters->process_id = getpid();

    /* With its defaults, glibc would map and unmap memory for most chunks. */
    mallopt(M_MMAP_THRESHOLD, 2 * READ_BYTES_MAX);
    mallopt(M_TRIM_THRESHOLD, 8 * QUEUED_BYTES_MAX);

    poller = epoll_create1(0);
    for (int index = 3; index < count; index += 2) {
        listen_on(parse_number(arguments[index]), parse_number(arguments[index + 1]));
    }

    request_punctual_wakeups();
    relay();
}
