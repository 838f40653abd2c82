// Small patches to a group's leader, and a watch on another member, over gRPC. The load is the same for both stores.
//
//   patches streamdiff|etcd LEADER-PORT WATCHED-PORT SECONDS IN-FLIGHT PUTS CONNECTIONS
//
// A patch has PUTS puts of 100 random bytes to distinct keys in random order. StreamDiff gets the patches on one stream, and etcd
// gets each as a transaction, over CONNECTIONS connections. Both are on 127.0.0.1. Prints patches a second, the 50th and 99th
// percentile of the delay until the answer, those until the watcher has the patch, both in milliseconds, and the number of
// patches. Fails unless every patch is answered, and the watcher gets every put.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <isa-l/crc.h>
#include <netinet/tcp.h>
#include <nghttp2/nghttp2.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { VALUE_BYTES = 100, KEY_BYTES = 14, MAX_PUTS = 32, MAX_IN_FLIGHT = 1024, MAX_CONNECTIONS = 64, SILENCE_MS = 30000 };
enum { MESSAGE_BYTES = MAX_PUTS * 128 + 128, WINDOW_BYTES = 16 << 20 };

typedef struct {
  uint8_t *bytes;
  size_t start, end, capacity;
} Buffer;

typedef struct {
  const uint8_t *start, *end;
} Slice;

typedef struct {
  uint32_t *microseconds;
  size_t count, capacity;
} Delays;

typedef struct {
  int socket;
  nghttp2_session *session;
  Buffer out;
} Connection;

typedef struct Call {
  Connection *connection;
  int32_t stream;
  Buffer requests, responses;
  bool stays_open, is_ok;
  uint64_t begin;  // in nanoseconds
  void (*receive)(Slice message);
} Call;

static bool is_etcd, is_watching, is_greeted;
static size_t puts_per_patch, begun, watched_puts;
static uint64_t deadline;                 // in nanoseconds
static uint64_t begins[MAX_IN_FLIGHT];    // of the stream's unanswered patches
static Delays answers, arrivals;
static Call *patch_stream;

static void require(bool holds, const char *otherwise) {
  if (holds) return;
  fprintf(stderr, "patches: %s\n", otherwise);
  exit(1);
}

static uint64_t now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return (uint64_t)time.tv_sec * 1000000000 + (uint64_t)time.tv_nsec;
}

static void append(Buffer *buffer, const void *bytes, size_t count) {
  if (buffer->end + count > buffer->capacity) {
    if (buffer->start > 0) memmove(buffer->bytes, buffer->bytes + buffer->start, buffer->end - buffer->start);
    (buffer->end -= buffer->start), (buffer->start = 0);
    if (buffer->end + count > buffer->capacity) buffer->capacity = 2 * (buffer->end + count);
    require((buffer->bytes = realloc(buffer->bytes, buffer->capacity)) != NULL, "out of memory");
  }
  memcpy(buffer->bytes + buffer->end, bytes, count);
  buffer->end += count;
}

static void note_delay(Delays *delays, uint64_t begin) {
  if (delays->count == delays->capacity) {
    delays->capacity = delays->capacity ? 2 * delays->capacity : 1 << 16;
    delays->microseconds = reallocarray(delays->microseconds, delays->capacity, sizeof(uint32_t));
    require(delays->microseconds != NULL, "out of memory");
  }
  delays->microseconds[delays->count++] = (uint32_t)((now() - begin) / 1000);
}

// ---- Protobuf

static uint8_t *write_varint(uint8_t *end, uint64_t number) {
  for (; number > 0x7f; number >>= 7) *end++ = (uint8_t)(number | 0x80);
  *end++ = (uint8_t)number;
  return end;
}

static uint8_t *write_number(uint8_t *end, unsigned field, uint64_t number) {
  return write_varint(write_varint(end, field << 3), number);
}

static uint8_t *write_fixed32(uint8_t *end, unsigned field, uint32_t number) {
  return mempcpy(write_varint(end, field << 3 | 5), &number, 4);
}

static uint8_t *write_bytes(uint8_t *end, unsigned field, const void *bytes, size_t count) {
  return mempcpy(write_varint(write_varint(end, field << 3 | 2), count), bytes, count);
}

static uint64_t read_varint(Slice *rest) {
  uint64_t number = 0;
  for (unsigned shift = 0; rest->start < rest->end && shift < 64; shift += 7) {
    number |= (uint64_t)(*rest->start & 0x7f) << shift;
    if (*rest->start++ < 0x80) break;
  }
  return number;
}

// Moves behind the next field of that number, and returns its content. `start` is NULL if there is none.
static Slice next_field(Slice *rest, unsigned wanted) {
  while (rest->start < rest->end) {
    uint64_t tag = read_varint(rest), kind = tag & 7;
    uint64_t length = kind == 2 ? read_varint(rest) : kind == 1 ? 8 : kind == 5 ? 4 : 0;
    require(length <= (uint64_t)(rest->end - rest->start), "a response is cut short");
    Slice content = {rest->start, NULL};
    if (kind == 0) read_varint(rest);
    content.end = rest->start += length;
    if (tag >> 3 == wanted) return content;
  }
  return (Slice){NULL, NULL};
}

static Slice field(Slice message, unsigned wanted) { return next_field(&message, wanted); }

// ---- gRPC

static ssize_t read_requests(
    nghttp2_session *session, int32_t stream, uint8_t *bytes, size_t room, uint32_t *flags, nghttp2_data_source *source,
    void *connection) {
  (void)session, (void)stream, (void)connection;
  Call *call = source->ptr;
  size_t count = call->requests.end - call->requests.start;
  if (count == 0) return NGHTTP2_ERR_DEFERRED;
  if (count <= room && !call->stays_open) *flags |= NGHTTP2_DATA_FLAG_EOF;
  if (count > room) count = room;
  memcpy(bytes, call->requests.bytes + call->requests.start, count);
  call->requests.start += count;
  return (ssize_t)count;
}

#define HEADER(name, value) \
  { (uint8_t *)name, (uint8_t *)value, strlen(name), strlen(value), NGHTTP2_NV_FLAG_NONE }

static Call *open_call(Connection *connection, const char *path, bool stays_open, void (*receive)(Slice)) {
  Call *call = calloc(1, sizeof *call);
  *call = (Call){.connection = connection, .stays_open = stays_open, .begin = now(), .receive = receive};
  nghttp2_nv head[] = {
      HEADER(":method", "POST"), HEADER(":scheme", "http"), HEADER(":path", path), HEADER(":authority", "127.0.0.1"),
      HEADER("content-type", "application/grpc"), HEADER("te", "trailers")};
  nghttp2_data_provider body = {.source = {.ptr = call}, .read_callback = read_requests};
  call->stream = nghttp2_submit_request(connection->session, NULL, head, sizeof head / sizeof *head, &body, call);
  require(call->stream > 0, "no stream is left");
  return call;
}

static void send_message(Call *call, const uint8_t *start, const uint8_t *end) {
  uint32_t length = htonl((uint32_t)(end - start));
  append(&call->requests, "", 1);
  append(&call->requests, &length, 4);
  append(&call->requests, start, (size_t)(end - start));
  nghttp2_session_resume_data(call->connection->session, call->stream);
}

static int receive_data(nghttp2_session *session, uint8_t flags, int32_t stream, const uint8_t *bytes, size_t count, void *connection) {
  (void)flags, (void)connection;
  Call *call = nghttp2_session_get_stream_user_data(session, stream);
  Buffer *in = &call->responses;
  append(in, bytes, count);
  for (uint32_t length; in->end - in->start >= 5; in->start += 5 + length) {
    memcpy(&length, in->bytes + in->start + 1, 4);
    length = ntohl(length);
    if (in->end - in->start < 5 + length) break;
    call->receive((Slice){in->bytes + in->start + 5, in->bytes + in->start + 5 + length});
  }
  return 0;
}

static int receive_header(
    nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name, size_t name_length, const uint8_t *value,
    size_t value_length, uint8_t flags, void *connection) {
  (void)name_length, (void)flags, (void)connection;
  Call *call = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
  // nghttp2 ends both texts with a NUL.
  if (!strcmp((const char *)name, "grpc-status")) call->is_ok = !strcmp((const char *)value, "0");
  if (!strcmp((const char *)name, "grpc-message")) require(value_length == 0, (const char *)value);
  return 0;
}

static void begin_patch(Connection *connection);

// Only etcd's transactions end while the program runs.
static int close_stream(nghttp2_session *session, int32_t stream, uint32_t error, void *connection) {
  (void)error;
  Call *call = nghttp2_session_get_stream_user_data(session, stream);
  require(call->is_ok && is_etcd && !call->stays_open, "a call has failed, or ended early");
  note_delay(&answers, call->begin);
  free(call->requests.bytes), free(call->responses.bytes), free(call);
  begin_patch(connection);
  return 0;
}

static void connect_to(Connection *connection, const char *port) {
  struct sockaddr_in address = {AF_INET, htons((uint16_t)atoi(port)), {htonl(INADDR_LOOPBACK)}, {0}};
  connection->socket = socket(AF_INET, SOCK_STREAM, 0);
  require(connect(connection->socket, (struct sockaddr *)&address, sizeof address) == 0, "cannot connect");
  setsockopt(connection->socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
  fcntl(connection->socket, F_SETFL, O_NONBLOCK);
  nghttp2_session_callbacks *callbacks;
  nghttp2_session_callbacks_new(&callbacks);
  nghttp2_session_callbacks_set_on_header_callback(callbacks, receive_header);
  nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, receive_data);
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, close_stream);
  require(nghttp2_session_client_new(&connection->session, callbacks, connection) == 0, "no session");
  nghttp2_session_callbacks_del(callbacks);
  nghttp2_settings_entry window = {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, WINDOW_BYTES};
  nghttp2_submit_settings(connection->session, NGHTTP2_FLAG_NONE, &window, 1);
  nghttp2_session_set_local_window_size(connection->session, NGHTTP2_FLAG_NONE, 0, WINDOW_BYTES);
}

// Sends what the sockets take, waits, and handles what has arrived.
static void exchange(Connection *connections, size_t count) {
  struct pollfd sockets[MAX_CONNECTIONS + 1];
  for (size_t each = 0; each < count; each++) {
    Buffer *out = &connections[each].out;
    const uint8_t *bytes;
    for (ssize_t made; (made = nghttp2_session_mem_send(connections[each].session, &bytes)) > 0;) append(out, bytes, (size_t)made);
    ssize_t written = out->end > out->start ? write(connections[each].socket, out->bytes + out->start, out->end - out->start) : 0;
    require(written >= 0 || errno == EAGAIN, "a connection has broken");
    if (written > 0) out->start += (size_t)written;
    sockets[each] = (struct pollfd){connections[each].socket, (short)(POLLIN | (out->end > out->start ? POLLOUT : 0)), 0};
  }
  require(poll(sockets, count, SILENCE_MS) != 0, "the servers say nothing");
  for (size_t each = 0; each < count; each++) {
    static uint8_t bytes[1 << 18];
    if (!(sockets[each].revents & ~POLLOUT)) continue;
    ssize_t received = read(connections[each].socket, bytes, sizeof bytes);
    require(received > 0, "a connection has ended");
    require(nghttp2_session_mem_recv(connections[each].session, bytes, (size_t)received) >= 0, "HTTP/2 has failed");
  }
}

// ---- The load

// The keys step through all numbers below 2^29, each once. A value begins with the time of its patch, which only the last put
// of a patch sets. The rest is from Marsaglia's xorshift64.
static void next_put(char *key, uint8_t *value, uint64_t time) {
  static uint32_t number = 1;
  static uint64_t state = 0x9e3779b97f4a7c15;
  number = (number * 1664525 + 1013904223) & ((1 << 29) - 1);
  snprintf(key, KEY_BYTES + 1, "user/%09u", number);
  uint64_t words[(VALUE_BYTES + 7) / 8] = {time};
  for (size_t each = 1; each < sizeof words / sizeof *words; each++) {
    state ^= state << 13, state ^= state >> 7, state ^= state << 17;
    words[each] = state;
  }
  memcpy(value, words, VALUE_BYTES);
}

static uint32_t crc32c(const void *bytes, size_t count, uint32_t before) {
  return ~crc32_iscsi((unsigned char *)bytes, (int)count, ~before);
}

static void send_chunk(const uint8_t *plain, uint32_t length) {
  uint64_t sequence = begun + 1, ordinal = begun * puts_per_patch + 1;
  struct __attribute__((packed)) {
    uint64_t sequence, ordinal;
    uint32_t plain_length;
    uint8_t codec, flags;
    uint32_t prefix_length, plain_crc, payload_length;
  } summed = {sequence, ordinal, length, 0, 2, 0, crc32c(plain, length, 0), length};
  uint8_t header[64], *header_end = write_number(write_number(header, 1, ordinal), 2, length);
  header_end = write_fixed32(header_end, 6, summed.plain_crc);
  header_end = write_fixed32(header_end, 7, crc32c(plain, length, crc32c(&summed, sizeof summed, 0)));
  uint8_t message[MESSAGE_BYTES], *end = write_number(write_number(write_bytes(message, 1, plain, length), 2, sequence), 4, 1);
  send_message(patch_stream, message, write_bytes(end, 5, header, (size_t)(header_end - header)));
}

static void receive_transaction(Slice response) { require(field(response, 2).start != NULL, "a transaction has not succeeded"); }

static void begin_patch(Connection *connection) {
  uint64_t time = now();
  if (time >= deadline) return;
  uint8_t patch[MESSAGE_BYTES], *end = patch;
  for (size_t each = 1; each <= puts_per_patch; each++) {
    char key[KEY_BYTES + 1];
    uint8_t value[VALUE_BYTES];
    next_put(key, value, each == puts_per_patch ? time : 0);
    if (is_etcd) {
      uint8_t put[128], step[132];
      uint8_t *put_end = write_bytes(write_bytes(put, 1, key, KEY_BYTES), 2, value, VALUE_BYTES);
      end = write_bytes(end, 2, step, (size_t)(write_bytes(step, 2, put, (size_t)(put_end - put)) - step));
    } else {
      end = mempcpy(mempcpy(end, (uint8_t[]){1, KEY_BYTES}, 2), key, KEY_BYTES);
      end = mempcpy(mempcpy(end, (uint8_t[]){0, VALUE_BYTES}, 2), value, VALUE_BYTES);
    }
  }
  if (is_etcd) {
    send_message(open_call(connection, "/etcdserverpb.KV/Txn", false, receive_transaction), patch, end);
  } else {
    begins[begun % MAX_IN_FLIGHT] = time;
    send_chunk(patch, (uint32_t)(end - patch));
  }
  begun++;
}

static void receive_sync(Slice response) {
  if (field(response, 6).start) is_greeted = true;
  Slice seal = field(response, 10);
  if (!seal.start) return;
  Slice root = field(seal, 2), entries = field(seal, 3);
  require(root.end - root.start == 32, "a result has no root");
  require(read_varint(&entries) == (answers.count + 1) * puts_per_patch, "a result is not that of its patch");
  note_delay(&answers, begins[answers.count % MAX_IN_FLIGHT]);
  begin_patch(patch_stream->connection);
}

static void receive_events(Slice response) {
  is_watching = true;
  for (Slice event; (event = next_field(&response, is_etcd ? 11 : 2)).start; watched_puts++) {
    Slice value = is_etcd ? field(field(event, 2), 5) : field(event, 3);
    require(value.end - value.start == VALUE_BYTES, "an event has another value");
    uint64_t time;
    memcpy(&time, value.start, sizeof time);
    if (time) note_delay(&arrivals, time);
  }
}

static void open_streams(Connection *watched, Connection *leader) {
  uint8_t inner[64], message[64], *end;
  if (is_etcd) {
    end = write_bytes(write_bytes(inner, 1, "user/", 5), 2, "user0", 5);
    end = write_bytes(message, 1, inner, (size_t)(end - inner));
    send_message(open_call(watched, "/etcdserverpb.Watch/Watch", true, receive_events), message, end);
    is_greeted = true;
    return;
  }
  end = write_bytes(message, 2, "user/", 5);
  send_message(open_call(watched, "/streamdiff.v1.KeyValue/Watch", false, receive_events), message, end);
  // Each run has an empty group, so the session needs no random id.
  end = write_bytes(write_number(write_number(inner, 1, 1), 2, 1), 5, "0123456789abcdef", 16);
  patch_stream = open_call(leader, "/streamdiff.v1.StreamDiff/Sync", true, receive_sync);
  send_message(patch_stream, message, write_bytes(message, 6, inner, (size_t)(end - inner)));
}

static int ascending(const void *left, const void *right) {
  uint32_t a = *(const uint32_t *)left, b = *(const uint32_t *)right;
  return (a > b) - (a < b);
}

static void print_percentiles(Delays *delays) {
  qsort(delays->microseconds, delays->count, sizeof(uint32_t), ascending);
  printf("%.3f %.3f ", delays->microseconds[delays->count / 2] / 1e3, delays->microseconds[delays->count * 99 / 100] / 1e3);
}

int main(int count, char **arguments) {
  require(count == 8, "usage: patches streamdiff|etcd LEADER-PORT WATCHED-PORT SECONDS IN-FLIGHT PUTS CONNECTIONS");
  is_etcd = !strcmp(arguments[1], "etcd");
  double seconds = atof(arguments[4]);
  size_t in_flight = strtoul(arguments[5], NULL, 10), writers = is_etcd ? strtoul(arguments[7], NULL, 10) : 1;
  puts_per_patch = strtoul(arguments[6], NULL, 10);
  require(
      seconds > 0 && in_flight - 1 < MAX_IN_FLIGHT && puts_per_patch - 1 < MAX_PUTS && writers - 1 < MAX_CONNECTIONS,
      "a number is out of range");
  static Connection connections[MAX_CONNECTIONS + 1];
  for (size_t each = 0; each <= writers; each++) connect_to(&connections[each], arguments[each < writers ? 2 : 3]);
  open_streams(&connections[writers], &connections[0]);
  while (!is_watching || !is_greeted) exchange(connections, writers + 1);

  uint64_t start = now();
  deadline = start + (uint64_t)(seconds * 1e9);
  for (size_t each = 0; each < in_flight; each++) begin_patch(&connections[each % writers]);
  // The time ends when the watcher has the last patch, so that a store gains nothing by letting it fall behind.
  while (answers.count < begun || watched_puts < begun * puts_per_patch) exchange(connections, writers + 1);
  require(begun > 0 && arrivals.count == begun, "the watcher has not got each patch once");
  printf("%.2f ", (double)begun / ((double)(now() - start) / 1e9));
  print_percentiles(&answers);
  print_percentiles(&arrivals);
  printf("%zu\n", begun);
  return 0;
}
