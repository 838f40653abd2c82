// Puts of 100 random bytes to distinct keys in random order, over gRPC. The load is the same for every store.
//
//   puts HOST PORT PATH KEY-FIELD REQUESTS CONNECTIONS STREAMS KEYS SEED
//
// KEY-FIELD is the number of the key's field in the request; the value's is the next. REQUESTS is a count, or a duration
// such as 2.5s after which no call begins. Each connection keeps STREAMS calls open. A key comes again only after all KEYS
// have had their turn. Prints puts a second, the 50th and 99th percentile in milliseconds, and the number of puts. Fails
// unless every call ends with grpc-status 0. With PUTS_CERT, PUTS_KEY and PUTS_CA set it uses TLS.
#define _GNU_SOURCE
#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <nghttp2/nghttp2.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { VALUE_BYTES = 100, MESSAGE_BYTES = 160, BUFFER_BYTES = 1 << 16, SILENCE_MS = 30000, NO_STATUS = -1 };

typedef struct {
  uint8_t message[MESSAGE_BYTES];
  size_t length, sent;
  uint64_t begin;  // in nanoseconds
  int status;      // grpc-status, or NO_STATUS
} Call;

typedef struct {
  int socket;
  SSL *tls;  // NULL for cleartext
  nghttp2_session *session;
  uint8_t out[BUFFER_BYTES];  // what the socket has not taken yet: from `taken` to `filled`
  size_t taken, filled;
} Connection;

static const char *path, *authority, *scheme = "http";
static unsigned key_field;
static size_t requests = SIZE_MAX, begun, ended, failed;
static uint64_t deadline = UINT64_MAX;  // in nanoseconds
static int first_failure;               // the status of the first call that failed
static uint32_t keys, key_mask, key_state;
static uint32_t *microseconds;  // of each call that has ended
static size_t capacity;         // of `microseconds`

static void fail(const char *reason) {
  fprintf(stderr, "puts: %s\n", reason);
  exit(1);
}

static uint64_t now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return (uint64_t)time.tv_sec * 1000000000 + (uint64_t)time.tv_nsec;
}

// Steps through all numbers below a power of two, each once, and leaves out those that are no key.
static uint32_t next_key(void) {
  do key_state = (key_state * 1664525 + 1013904223) & key_mask;
  while (key_state >= keys);
  return key_state;
}

// Random values give no advantage to a store that compresses. The generator is Marsaglia's xorshift64.
static void write_value(uint8_t *value) {
  static uint64_t state = 0x9e3779b97f4a7c15;
  uint64_t words[(VALUE_BYTES + 7) / 8];
  for (size_t each = 0; each < sizeof words / sizeof *words; each++) {
    state ^= state << 13;
    state ^= state >> 7;
    state ^= state << 17;
    words[each] = state;
  }
  memcpy(value, words, VALUE_BYTES);
}

static void write_message(Call *call) {
  char key[32];
  int key_length = snprintf(key, sizeof key, "user/%09u", next_key());
  uint8_t *end = call->message + 5;
  *end++ = (uint8_t)(key_field << 3 | 2);
  *end++ = (uint8_t)key_length;
  end = mempcpy(end, key, (size_t)key_length);
  *end++ = (uint8_t)((key_field + 1) << 3 | 2);
  *end++ = VALUE_BYTES;
  write_value(end);
  call->length = (size_t)(end + VALUE_BYTES - call->message);
  memcpy(call->message, (uint8_t[]){0, 0, 0, 0, (uint8_t)(call->length - 5)}, 5);
  call->sent = 0;
}

static ssize_t read_message(
    nghttp2_session *session, int32_t stream, uint8_t *buffer, size_t room, uint32_t *flags, nghttp2_data_source *source,
    void *connection) {
  (void)session, (void)stream, (void)connection;
  Call *call = source->ptr;
  size_t count = call->length - call->sent < room ? call->length - call->sent : room;
  memcpy(buffer, call->message + call->sent, count);
  call->sent += count;
  if (call->sent == call->length) *flags |= NGHTTP2_DATA_FLAG_EOF;
  return (ssize_t)count;
}

#define FIELD(name, value) \
  { (uint8_t *)name, (uint8_t *)value, strlen(name), strlen(value), NGHTTP2_NV_FLAG_NONE }

static void begin_call(nghttp2_session *session, Call *call) {
  write_message(call);
  nghttp2_nv head[] = {
      FIELD(":method", "POST"), FIELD(":scheme", scheme), FIELD(":path", path), FIELD(":authority", authority),
      FIELD("content-type", "application/grpc"), FIELD("te", "trailers")};
  nghttp2_data_provider body = {.source = {.ptr = call}, .read_callback = read_message};
  call->begin = now();
  call->status = NO_STATUS;
  begun++;
  if (nghttp2_submit_request(session, NULL, head, sizeof head / sizeof *head, &body, call) < 0) fail("no stream is left");
}

static int receive_header(
    nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name, size_t name_length, const uint8_t *value,
    size_t value_length, uint8_t flags, void *connection) {
  (void)flags, (void)connection;
  Call *call = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
  if (call != NULL && name_length == 11 && memcmp(name, "grpc-status", 11) == 0)
    call->status = value_length > 0 && isdigit(*value) ? atoi((const char *)value) : NO_STATUS;  // nghttp2 adds a NUL
  return 0;
}

static int close_stream(nghttp2_session *session, int32_t stream, uint32_t error, void *connection) {
  (void)error, (void)connection;
  Call *call = nghttp2_session_get_stream_user_data(session, stream);
  if (call == NULL) return 0;
  if (call->status != 0 && failed++ == 0) first_failure = call->status;
  uint64_t end = now();
  if (ended == capacity) {
    capacity = capacity ? 2 * capacity : 1 << 16;
    microseconds = reallocarray(microseconds, capacity, sizeof *microseconds);
    if (microseconds == NULL) fail("out of memory");
  }
  microseconds[ended++] = (uint32_t)((end - call->begin) / 1000);
  if (begun < requests && end < deadline) {
    begin_call(session, call);
  } else {
    free(call);
  }
  return 0;
}

static SSL *start_tls(int socket) {
  SSL_CTX *context = SSL_CTX_new(TLS_client_method());
  if (SSL_CTX_use_certificate_chain_file(context, getenv("PUTS_CERT")) != 1 ||
      SSL_CTX_use_PrivateKey_file(context, getenv("PUTS_KEY"), SSL_FILETYPE_PEM) != 1 ||
      SSL_CTX_load_verify_file(context, getenv("PUTS_CA")) != 1)
    fail("cannot read the TLS files");
  SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
  SSL_CTX_set_alpn_protos(context, (const uint8_t *)"\2h2", 3);
  SSL *tls = SSL_new(context);
  SSL_CTX_free(context);
  SSL_set_fd(tls, socket);
  if (SSL_connect(tls) != 1) fail("the TLS handshake failed");
  scheme = "https";
  return tls;
}

// Like read(2) and write(2). OpenSSL leaves the socket's EAGAIN in errno.
static ssize_t read_some(Connection *connection, uint8_t *bytes, size_t count) {
  return connection->tls ? SSL_read(connection->tls, bytes, (int)count) : read(connection->socket, bytes, count);
}

static ssize_t write_some(Connection *connection, const uint8_t *bytes, size_t count) {
  return connection->tls ? SSL_write(connection->tls, bytes, (int)count) : write(connection->socket, bytes, count);
}

static void connect_to(Connection *connection, const struct addrinfo *address, const nghttp2_session_callbacks *callbacks) {
  connection->socket = socket(address->ai_family, SOCK_STREAM, 0);
  if (connection->socket < 0 || connect(connection->socket, address->ai_addr, address->ai_addrlen) != 0) fail(strerror(errno));
  setsockopt(connection->socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
  if (getenv("PUTS_CERT")) connection->tls = start_tls(connection->socket);
  fcntl(connection->socket, F_SETFL, O_NONBLOCK);
  if (nghttp2_session_client_new(&connection->session, callbacks, connection) != 0) fail("no session");
  nghttp2_submit_settings(connection->session, NGHTTP2_FLAG_NONE, NULL, 0);
}

// Sends until there is nothing more, or the socket takes no more.
static void send_all(Connection *connection) {
  while (1) {
    while (connection->taken < connection->filled) {
      ssize_t count = write_some(connection, connection->out + connection->taken, connection->filled - connection->taken);
      if (count < 0 && errno == EAGAIN) return;
      if (count < 0) fail(strerror(errno));
      connection->taken += (size_t)count;
    }
    connection->taken = connection->filled = 0;
    // A frame is at most 16 KiB here, and fits.
    while (connection->filled < BUFFER_BYTES / 2) {
      const uint8_t *bytes;
      ssize_t count = nghttp2_session_mem_send(connection->session, &bytes);
      if (count < 0) fail(nghttp2_strerror((int)count));
      if (count == 0) break;
      memcpy(connection->out + connection->filled, bytes, (size_t)count);
      connection->filled += (size_t)count;
    }
    if (connection->filled == 0) return;
  }
}

static void receive_all(Connection *connection) {
  static uint8_t buffer[BUFFER_BYTES];
  ssize_t count;
  while ((count = read_some(connection, buffer, sizeof buffer)) > 0) {
    ssize_t used = nghttp2_session_mem_recv(connection->session, buffer, (size_t)count);
    if (used < 0) fail(nghttp2_strerror((int)used));
    if ((size_t)count < sizeof buffer) return;
  }
  if (count == 0) fail("the server has ended a connection");
  if (errno != EAGAIN) fail(strerror(errno));
}

static int ascending(const void *left, const void *right) {
  uint32_t a = *(const uint32_t *)left, b = *(const uint32_t *)right;
  return (a > b) - (a < b);
}

int main(int count, char **arguments) {
  if (count != 10) fail("usage: puts HOST PORT PATH KEY-FIELD REQUESTS CONNECTIONS STREAMS KEYS SEED");
  (authority = arguments[1]), (path = arguments[3]), (key_field = (unsigned)atoi(arguments[4]));
  char *unit;
  double amount = strtod(arguments[5], &unit);
  int is_timed = strcmp(unit, "s") == 0;
  if (!(amount > 0) || (*unit && !is_timed)) fail("REQUESTS must be a positive count or duration");
  if (!is_timed) requests = (size_t)amount;
  size_t connection_count = strtoul(arguments[6], NULL, 10), streams = strtoul(arguments[7], NULL, 10);
  keys = (uint32_t)strtoul(arguments[8], NULL, 10);
  for (key_mask = 1; key_mask < keys; key_mask = key_mask << 1 | 1) continue;
  key_state = (uint32_t)strtoul(arguments[9], NULL, 10) & key_mask;
  if (requests == 0 || connection_count == 0 || streams == 0 || keys == 0) fail("a count is 0");

  struct addrinfo *address, wanted = {.ai_socktype = SOCK_STREAM};
  if (getaddrinfo(arguments[1], arguments[2], &wanted, &address) != 0) fail("no such address");
  nghttp2_session_callbacks *callbacks;
  nghttp2_session_callbacks_new(&callbacks);
  nghttp2_session_callbacks_set_on_header_callback(callbacks, receive_header);
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, close_stream);
  Connection *connections = calloc(connection_count, sizeof *connections);
  struct pollfd *sockets = calloc(connection_count, sizeof *sockets);
  for (size_t each = 0; each < connection_count; each++) connect_to(&connections[each], address, callbacks);

  uint64_t start = now();
  if (is_timed) deadline = start + (uint64_t)(amount * 1e9);
  for (size_t stream = 0; stream < streams; stream++)
    for (size_t each = 0; each < connection_count && begun < requests; each++)
      begin_call(connections[each].session, calloc(1, sizeof(Call)));
  while (ended < begun) {
    for (size_t each = 0; each < connection_count; each++) {
      send_all(&connections[each]);
      int waits = connections[each].taken < connections[each].filled;
      sockets[each] = (struct pollfd){connections[each].socket, (short)(POLLIN | (waits ? POLLOUT : 0)), 0};
    }
    if (poll(sockets, connection_count, SILENCE_MS) == 0) fail("the server says nothing");
    for (size_t each = 0; each < connection_count; each++)
      if (sockets[each].revents & ~POLLOUT) receive_all(&connections[each]);
  }
  double seconds = (double)(now() - start) / 1e9;
  qsort(microseconds, ended, sizeof *microseconds, ascending);
  double p50 = microseconds[ended / 2] / 1e3, p99 = microseconds[ended * 99 / 100] / 1e3;
  printf("%.2f %.3f %.3f %zu\n", (double)ended / seconds, p50, p99, ended);
  if (failed > 0) {
    fprintf(stderr, "puts: %zu of %zu calls failed, the first ", failed, ended);
    if (first_failure == NO_STATUS) {
      fprintf(stderr, "without a grpc-status\n");
    } else {
      fprintf(stderr, "with grpc-status %d\n", first_failure);
    }
    return 1;
  }
  return 0;
}
