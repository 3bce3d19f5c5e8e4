// The floor of replicated.py: the least that durable, replicated writes can cost.
//
// Each of one or three server processes leads an equal share of 12 partitions, and follows the others. A server checksums each
// batch, appends it to the page cache, and as the leader pushes it to the followers. One thread commits the new batches to a
// journal (O_DIRECT and fdatasync), and then tells their leaders. There is no protocol: batches have a fixed size, and an
// acknowledgement is a count. The parent process is the load. It prints one line of JSON.
//
// usage: replicated_floor SERVERS SECONDS BATCH_BYTES IN_FLIGHT_PER_LEADER MB_PER_SECOND FOLDER     (0 MB: no limit)
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#if defined(__aarch64__)
#include <arm_acle.h>
#define crc32c_word __crc32cd
#else
#include <nmmintrin.h>
#define crc32c_word _mm_crc32_u64
#endif

enum {
    SERVERS_MAX = 3,
    PARTITIONS = 12,
    BLOCK_BYTES = 4096,
    JOURNAL_BYTES = 32 << 20,
    INPUT_BYTES = 8 << 20,
    SOCKET_BYTES = 4 << 20,
    WRITE_BACK_BYTES = 128 << 10,
    IN_FLIGHT_MAX = 4096,
    BATCHES_MAX = 10 << 20,
};

// Batches go from the sender to the receiver, and counts of durable batches come back.
struct connection {
    int sender, receiver;
};

static int servers, batch_bytes;

// connections[leader][server]. The sender of connections[leader][leader] is the load.
static struct connection connections[SERVERS_MAX][SERVERS_MAX];

static void check(int is_ok, const char *what) {
    if (!is_ok) {
        perror(what);
        exit(1);
    }
}

static double seconds_of(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static struct connection connect_on_loopback(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0), on = 1, size = SOCKET_BYTES;
    setsockopt(listener, SOL_SOCKET, SO_RCVBUF, &size, sizeof size);
    check(!bind(listener, (void *)&address, length) && !listen(listener, 1), "listen");
    getsockname(listener, (void *)&address, &length);
    struct connection connection = {.sender = socket(AF_INET, SOCK_STREAM, 0)};
    setsockopt(connection.sender, SOL_SOCKET, SO_SNDBUF, &size, sizeof size);
    check(!connect(connection.sender, (void *)&address, length), "connect");
    connection.receiver = accept(listener, NULL, NULL);
    close(listener);
    setsockopt(connection.sender, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(connection.receiver, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    return connection;
}

static void send_bytes(int socket, const void *bytes, long size) { check(write(socket, bytes, size) == size, "send"); }

// Only the newest of the counts that have arrived matters.
static long receive_count(int socket) {
    long counts[512], size = read(socket, counts, sizeof counts);
    check(size >= (long)sizeof(long), "receive a count");
    return counts[size / sizeof(long) - 1];
}

// --- A server

static int own_id, journal;

// The batches of the next commit, and how many have come from each leader in all.
static struct {
    pthread_mutex_t lock;
    pthread_cond_t has_bytes;
    char *bytes, *spare;
    long size, batches[SERVERS_MAX];
} pending = {.lock = PTHREAD_MUTEX_INITIALIZER, .has_bytes = PTHREAD_COND_INITIALIZER};

// Three interleaved streams keep the instruction's pipeline full.
static void checksum(const char *bytes, size_t size) {
    static volatile uint32_t result;
    const uint64_t *words = (const void *)bytes;
    uint64_t first = 0, second = 0, third = 0;
    for (size_t count = size / 24, i = 0; i < count; i++) {
        first = crc32c_word(first, words[i]);
        second = crc32c_word(second, words[count + i]);
        third = crc32c_word(third, words[2 * count + i]);
    }
    result ^= first ^ second ^ third;
}

// A replica has this many of the batches that this server leads on disk. Acknowledges those that all replicas have.
static void note_durable(int replica, long count) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static long durable[SERVERS_MAX], acknowledged;
    pthread_mutex_lock(&lock);
    durable[replica] = count;
    for (int id = 0; id < servers; id++)
        if (durable[id] < count) count = durable[id];
    if (count > acknowledged) {
        acknowledged = count;
        send_bytes(connections[own_id][own_id].receiver, &count, sizeof count);
    }
    pthread_mutex_unlock(&lock);
}

static void *commit_forever(void *unused) {
    long position = 0, reported[SERVERS_MAX] = {0}, batches[SERVERS_MAX];
    for (;;) {
        pthread_mutex_lock(&pending.lock);
        while (!pending.size) pthread_cond_wait(&pending.has_bytes, &pending.lock);
        char *bytes = pending.bytes;
        long size = (pending.size + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
        pending.bytes = pending.spare;
        pending.spare = bytes;
        pending.size = 0;
        memcpy(batches, pending.batches, sizeof batches);
        pthread_mutex_unlock(&pending.lock);

        if (position + size > JOURNAL_BYTES) position = 0;
        checksum(bytes, size);
        check(pwrite(journal, bytes, size, position) == size && !fdatasync(journal), "commit");
        position += size;
        for (int leader = 0; leader < servers; leader++) {
            if (batches[leader] == reported[leader]) continue;
            reported[leader] = batches[leader];
            if (leader == own_id) note_durable(own_id, batches[leader]);
            else send_bytes(connections[leader][own_id].receiver, &batches[leader], sizeof(long));
        }
    }
    return unused;
}

static struct {
    int file;
    long size, written_back;
} logs[PARTITIONS];

static void append(int partition, const char *batch) {
    int file = logs[partition].file;
    check(pwrite(file, batch, batch_bytes, logs[partition].size) == batch_bytes, "append");
    logs[partition].size += batch_bytes;
    long start = logs[partition].written_back, end = logs[partition].size / BLOCK_BYTES * BLOCK_BYTES;
    if (end - start >= WRITE_BACK_BYTES) {
        sync_file_range(file, start, end - start, SYNC_FILE_RANGE_WRITE);
        logs[partition].written_back = end;
    }
}

// Reads from the connection that carries a leader's batches. Returns whether a whole batch has come.
static int receive_batches(int leader) {
    static char inputs[SERVERS_MAX][INPUT_BYTES];
    static long sizes[SERVERS_MAX];
    char *input = inputs[leader];
    long received = read(connections[leader][own_id].receiver, input + sizes[leader], INPUT_BYTES - sizes[leader]);
    check(received > 0, "receive batches");
    sizes[leader] += received;
    long count = sizes[leader] / batch_bytes, size = count * batch_bytes, led = PARTITIONS / servers;
    if (!count) return 0;

    checksum(input, size);
    for (long i = 0; i < count; i++) append(leader * led + (pending.batches[leader] + i) % led, input + i * batch_bytes);
    for (int follower = 0; leader == own_id && follower < servers; follower++)
        if (follower != own_id) send_bytes(connections[own_id][follower].sender, input, size);
    pthread_mutex_lock(&pending.lock);
    memcpy(pending.bytes + pending.size, input, size);
    pending.size += size;
    pending.batches[leader] += count;
    pthread_mutex_unlock(&pending.lock);
    sizes[leader] -= size;
    memmove(input, input + size, sizes[leader]);
    return 1;
}

static int nameless_file(const char *folder, int flags) {
    int file = open(folder, O_RDWR | O_TMPFILE | flags, 0600);
    check(file >= 0, folder);
    return file;
}

static void serve(const char *folder) {
    pending.bytes = memset(aligned_alloc(BLOCK_BYTES, JOURNAL_BYTES), 0, JOURNAL_BYTES);
    pending.spare = memset(aligned_alloc(BLOCK_BYTES, JOURNAL_BYTES), 0, JOURNAL_BYTES);
    for (int partition = 0; partition < PARTITIONS; partition++) logs[partition].file = nameless_file(folder, 0);
    // Commits only overwrite, so their syncs write no metadata.
    journal = nameless_file(folder, O_DIRECT);
    check(pwrite(journal, pending.spare, JOURNAL_BYTES, 0) == JOURNAL_BYTES && !fsync(journal), "create the journal");
    pthread_t committer;
    pthread_create(&committer, NULL, commit_forever, NULL);

    struct pollfd sockets[2 * SERVERS_MAX], *leaders = sockets, *followers = sockets + servers;
    for (int id = 0; id < servers; id++) {
        leaders[id] = (struct pollfd){.fd = connections[id][own_id].receiver, .events = POLLIN};
        followers[id] = (struct pollfd){.fd = id == own_id ? -1 : connections[own_id][id].sender, .events = POLLIN};
    }
    // The first count tells the load that this server is ready.
    send_bytes(connections[own_id][own_id].receiver, &(long){0}, sizeof(long));
    for (;;) {
        poll(sockets, 2 * servers, -1);
        int has_new = 0;
        for (int id = 0; id < servers; id++) {
            if (followers[id].revents) note_durable(id, receive_count(followers[id].fd));
            if (leaders[id].revents) has_new |= receive_batches(id);
        }
        if (has_new) pthread_cond_signal(&pending.has_bytes);
    }
}

// --- The load

static float waits_ms[BATCHES_MAX];

static int by_value(const void *a, const void *b) { return (*(float *)a > *(float *)b) - (*(float *)a < *(float *)b); }

// Returns the number of acknowledged batches, each of which has an entry in `waits_ms`.
static long run_load(double seconds, int in_flight, double bytes_per_second) {
    static double sent_at[SERVERS_MAX][IN_FLIGHT_MAX];
    long sent[SERVERS_MAX] = {0}, acknowledged[SERVERS_MAX] = {0}, total = 0;
    struct pollfd sockets[SERVERS_MAX];
    char *batch = malloc(batch_bytes);
    for (int i = 0; i < batch_bytes; i++) batch[i] = rand();
    for (int id = 0; id < servers; id++) sockets[id] = (struct pollfd){.fd = connections[id][id].sender, .events = POLLIN};
    double began = seconds_of(CLOCK_MONOTONIC);
    for (double now = began; now < began + seconds; now = seconds_of(CLOCK_MONOTONIC)) {
        for (int id = 0; id < servers; id++) {
            while (sent[id] - acknowledged[id] < in_flight) {
                double due = bytes_per_second ? began + sent[id] * servers * batch_bytes / bytes_per_second : now;
                if (due > now) break;
                // As in `ottla bench`, up to 2 ms of the timer's delay do not count.
                sent_at[id][sent[id]++ % IN_FLIGHT_MAX] = now - due > 0.002 ? due : now;
                send_bytes(sockets[id].fd, batch, batch_bytes);
            }
        }
        poll(sockets, servers, 1);
        for (int id = 0; id < servers; id++) {
            long count = sockets[id].revents ? receive_count(sockets[id].fd) : 0;
            for (; acknowledged[id] < count && total < BATCHES_MAX; acknowledged[id]++)
                waits_ms[total++] = (seconds_of(CLOCK_MONOTONIC) - sent_at[id][acknowledged[id] % IN_FLIGHT_MAX]) * 1e3;
        }
    }
    return total;
}

static double cpu_seconds(const pid_t *processes) {
    double sum = 0;
    for (int id = 0; id < servers; id++) {
        clockid_t clock;
        check(!clock_getcpuclockid(processes[id], &clock), "read a server's CPU time");
        sum += seconds_of(clock);
    }
    return sum;
}

int main(int argc, char **argv) {
    if (argc != 7) return fputs("usage: see the head of replicated_floor.c\n", stderr), 2;
    servers = atoi(argv[1]);
    batch_bytes = atoi(argv[3]);
    double seconds = atof(argv[2]);
    for (int leader = 0; leader < servers; leader++)
        for (int id = 0; id < servers; id++) connections[leader][id] = connect_on_loopback();
    // A server that fails has printed why, and the load would wait for it for ever.
    signal(SIGCHLD, _exit);
    pid_t processes[SERVERS_MAX];
    for (own_id = 0; own_id < servers; own_id++) {
        processes[own_id] = fork();
        check(processes[own_id] >= 0, "fork");
        if (processes[own_id] == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            serve(argv[6]);
        }
    }
    for (int id = 0; id < servers; id++) receive_count(connections[id][id].sender);

    double cpu = -cpu_seconds(processes);
    long batches = run_load(seconds, atoi(argv[4]), atof(argv[5]) * 1e6);
    cpu += cpu_seconds(processes);
    signal(SIGCHLD, SIG_DFL);
    for (int id = 0; id < servers; id++) kill(processes[id], SIGKILL);
    while (wait(NULL) > 0) continue;

    qsort(waits_ms, batches, sizeof(float), by_value);
    printf("{\"bytes\": %ld, \"cpu_seconds\": %f, \"p50_ms\": %f, \"p99_ms\": %f}\n", batches * batch_bytes, cpu,
           waits_ms[batches / 2], waits_ms[batches * 99 / 100]);
}
