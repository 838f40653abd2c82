// The lower half of followers.c: protobuf fields, and gRPC calls on many nonblocking connections.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <nghttp2/nghttp2.h>
#include <openssl/ssl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

typedef struct { const uint8_t *data; size_t size; } Bytes;
typedef struct { uint8_t data[240]; size_t size; } Message;
typedef struct { nghttp2_nv fields[12]; size_t count; } Headers;
typedef struct { uint64_t version; uint8_t root[32]; } Content;
typedef struct Follower Follower;

// A round is a LOG, a SYNC, and a CONFIRM, which reads the tag again before the switch.
typedef enum { WATCH, LOG, SYNC, CONFIRM, REPORT } Method;
enum { WATCHING, PULLING, REPORTING, SLOTS };

// A BatchRollout; all zero if the channel has none.
typedef struct { Content candidate; uint64_t phase_start, batch, first_place, last_place; } Rollout;
typedef enum { PREPARING, READY, SWITCHING, BAKING, DONE } Standing;
// A change of any field causes a report.
typedef struct { uint64_t version, phase_start, standing; } Progress;

typedef struct Connection {
  struct Connection *next;
  Follower *follower;
  nghttp2_session *session;
  SSL *tls;  // NULL for cleartext
  int socket, port, is_connected, is_greeted, is_closed;
  long number;
  int64_t heard, pinged;  // `pinged` is 0 unless a PING is unanswered
} Connection;

typedef struct {
  Follower *follower;
  Connection *connection;  // NULL while the slot is free
  Method method;
  int32_t stream;
  int keeps_open, has_head, has_answer;
  int status, leader, pushback;  // from the trailers; `leader` is a port
  Message unsent;
  uint8_t *partial;  // received bytes that are no complete message yet
  size_t partial_size;
} Call;

struct Follower {
  Connection *current;  // takes new calls; an earlier one stays until its last call has ended
  int member;
  Call calls[SLOTS];
  int64_t due[SLOTS], heartbeat_due;
  int64_t updated, gap;  // of the watch, as in `WatchPace`
  Method step;  // WATCH between rounds
  Content running, pulled, target;
  Rollout rollout;
  uint64_t observed;  // the log index of `target` and `rollout`
  int has_turn;
  uint64_t place;
  Standing standing;
  Progress reporting, reported;
  int64_t patch_bytes, missing;
  uint8_t group[16], epoch[16];
  uint64_t index, sequence;
  long reported_on;
};

static void received(Call *call, Bytes message);
static void ended(Call *call, Connection *connection);
static void advance(Follower *follower);

static int64_t now;  // milliseconds on CLOCK_MONOTONIC
static char last_error[200];
static int poller;
static Connection *connections;
static int ungreeted;  // open connections on which the server has sent no HTTP/2 yet
static nghttp2_session_callbacks *callbacks;
static SSL_CTX *tls_context;

static _Noreturn void fail(const char *format, ...) {
  va_list arguments;
  va_start(arguments, format);
  vfprintf(stderr, format, arguments);
  fputc('\n', stderr);
  exit(1);
}

// MARK: Protobuf

static void put_varint(Message *message, uint64_t value) {
  for (; value > 127; value >>= 7) message->data[message->size++] = (uint8_t)(value | 128);
  message->data[message->size++] = (uint8_t)value;
}

static void put_number(Message *message, unsigned field, uint64_t value) {
  put_varint(message, field << 3);
  put_varint(message, value);
}

static void put_fixed(Message *message, unsigned field, uint64_t value) {
  put_varint(message, field << 3 | 1);
  memcpy(message->data + message->size, &value, 8);
  message->size += 8;
}

static void put_bytes(Message *message, unsigned field, const void *data, size_t size) {
  put_varint(message, field << 3 | 2);
  put_varint(message, size);
  memcpy(message->data + message->size, data, size);
  message->size += size;
}

static void put_text(Message *message, unsigned field, const char *text) { put_bytes(message, field, text, strlen(text)); }

static Bytes take(Bytes *bytes, uint64_t size) {
  if (size > bytes->size) fail("a message is truncated");
  Bytes first = {bytes->data, size};
  *bytes = (Bytes){bytes->data + size, bytes->size - size};
  return first;
}

static uint64_t take_varint(Bytes *bytes) {
  uint64_t value = 0;
  for (int shift = 0; shift < 64; shift += 7) {
    uint8_t byte = *take(bytes, 1).data;
    value |= (uint64_t)(byte & 127) << shift;
    if (byte < 128) break;
  }
  return value;
}

// The first field with this number, without its tag and length; empty if there is none.
static Bytes bytes_in(Bytes message, unsigned field) {
  while (message.size) {
    uint64_t tag = take_varint(&message), type = tag & 7;
    Bytes value = message;
    if (type == 0) take_varint(&message);
    else value = take(&message, type == 2 ? take_varint(&message) : type == 1 ? 8 : 4);
    if (tag >> 3 == field) return value;
  }
  return (Bytes){0};
}

static uint64_t number_in(Bytes message, unsigned field) {
  Bytes value = bytes_in(message, field);
  return value.size ? take_varint(&value) : 0;
}

static uint64_t fixed_in(Bytes message, unsigned field) {
  Bytes value = bytes_in(message, field);
  uint64_t number = 0;
  if (value.size == 8) memcpy(&number, value.data, 8);
  return number;
}

// MARK: Calls

static void end_call(Call *call) {
  Connection *connection = call->connection;
  free(call->partial);
  call->connection = NULL;
  ended(call, connection);
}

static void close_connection(Connection *connection) {
  Follower *follower = connection->follower;
  if (connection->is_closed) return;
  connection->is_closed = 1;
  ungreeted -= !connection->is_greeted;
  close(connection->socket);
  for (int slot = 0; slot < SLOTS; slot++)
    if (follower->calls[slot].connection == connection) end_call(&follower->calls[slot]);
  if (follower->current == connection) follower->current = NULL;
}

// A follower's requests are far smaller than a socket's buffer, so a short write is an error.
static void flush(Connection *connection) {
  if (!connection->is_connected || connection->is_closed) return;
  uint8_t output[4096];
  size_t size = 0;
  const uint8_t *data;
  for (ssize_t length; (length = nghttp2_session_mem_send(connection->session, &data)) > 0; size += (size_t)length) {
    if (size + (size_t)length > sizeof output) fail("too much output");
    memcpy(output + size, data, (size_t)length);
  }
  if (!size) return;
  ssize_t written = connection->tls ? SSL_write(connection->tls, output, (int)size) : write(connection->socket, output, size);
  if (written != (ssize_t)size) close_connection(connection);
}

static void add_header(Headers *headers, const char *name, const char *value) {
  headers->fields[headers->count++] = (nghttp2_nv){(uint8_t *)name, (uint8_t *)value, strlen(name), strlen(value), 0};
}

static ssize_t on_read(nghttp2_session *session, int32_t stream, uint8_t *buffer, size_t space, uint32_t *flags,
                       nghttp2_data_source *source, void *user) {
  Call *call = source->ptr;
  size_t size = call->unsent.size;
  if (!size) return NGHTTP2_ERR_DEFERRED;
  if (size > space) fail("the server's window is closed");
  memcpy(buffer, call->unsent.data, size);
  call->unsent.size = 0;
  if (!call->keeps_open) *flags |= NGHTTP2_DATA_FLAG_EOF;
  return (ssize_t)size;
}

static void submit(Connection *connection, Call *call, const Headers *own, const Message *request) {
  Headers headers = {0};
  add_header(&headers, ":method", "POST");
  add_header(&headers, ":scheme", tls_context ? "https" : "http");
  add_header(&headers, ":authority", "127.0.0.1");
  for (size_t i = 0; i < own->count; i++) headers.fields[headers.count++] = own->fields[i];
  add_header(&headers, "content-type", "application/grpc");
  add_header(&headers, "te", "trailers");
  call->connection = connection;
  call->unsent = (Message){.data[4] = (uint8_t)request->size, .size = 5 + request->size};
  memcpy(call->unsent.data + 5, request->data, request->size);
  nghttp2_data_provider body = {.source.ptr = call, .read_callback = on_read};
  call->stream = nghttp2_submit_request(connection->session, NULL, headers.fields, headers.count, &body, call);
  if (call->stream < 0) return close_connection(connection);
  flush(connection);
}

static void send_empty_message(Call *call) {
  call->unsent = (Message){.size = 5};
  nghttp2_session_resume_data(call->connection->session, call->stream);
  flush(call->connection);
}

static void cancel(Call *call) { nghttp2_submit_rst_stream(call->connection->session, 0, call->stream, NGHTTP2_CANCEL); }

static int on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name_bytes, size_t name_size,
                     const uint8_t *value_bytes, size_t value_size, uint8_t flags, void *user) {
  Call *call = nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);
  const char *name = (const char *)name_bytes, *value = (const char *)value_bytes;
  if (!call) return 0;
  call->has_head = 1;
  if (!strcmp(name, "grpc-status")) call->status = atoi(value);
  if (!strcmp(name, "grpc-message")) snprintf(last_error, sizeof last_error, "%s", value);
  if (!strcmp(name, "grpc-retry-pushback-ms")) call->pushback = atoi(value);
  if (!strcmp(name, "streamdiff-leader") && strchr(value, ':')) call->leader = atoi(strrchr(value, ':') + 1);
  return 0;
}

static int on_data(nghttp2_session *session, uint8_t flags, int32_t stream, const uint8_t *data, size_t size, void *user) {
  Call *call = nghttp2_session_get_stream_user_data(session, stream);
  if (!call || !size) return 0;
  if (!(call->partial = realloc(call->partial, call->partial_size + size))) fail("no memory");
  memcpy(call->partial + call->partial_size, data, size);
  Bytes rest = {call->partial, call->partial_size + size};
  for (uint32_t length; rest.size >= 5;) {
    memcpy(&length, rest.data + 1, 4);
    if (rest.size - 5 < (length = ntohl(length))) break;
    take(&rest, 5);
    received(call, take(&rest, length));
  }
  memmove(call->partial, rest.data, call->partial_size = rest.size);
  return 0;
}

static int on_close(nghttp2_session *session, int32_t stream, uint32_t code, void *user) {
  Call *call = nghttp2_session_get_stream_user_data(session, stream);
  if (call) end_call(call);
  return 0;
}

// MARK: Connections

// One thread computes the handshakes of all followers. If it began them all at once, none would end before its timeout.
static int may_dial(void) { return !tls_context || ungreeted < 64; }

static Connection *dial(Follower *follower, int port) {
  static long dialed;
  Connection *connection = malloc(sizeof *connection);
  int descriptor = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
  if (!connection || descriptor < 0) fail("no socket: %s", strerror(errno));
  *connection = (Connection){connections, follower, .socket = descriptor, .port = port, .number = ++dialed, .heard = now};
  setsockopt(descriptor, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
  struct sockaddr_in address = {AF_INET, htons((uint16_t)port), {htonl(INADDR_LOOPBACK)}};
  // The poller reports a failure.
  connect(descriptor, (struct sockaddr *)&address, sizeof address);
  epoll_ctl(poller, EPOLL_CTL_ADD, descriptor, &(struct epoll_event){EPOLLIN | EPOLLOUT, {connection}});
  if (tls_context) SSL_set_fd(connection->tls = SSL_new(tls_context), descriptor);
  if (nghttp2_session_client_new(&connection->session, callbacks, connection) != 0) fail("no session");
  nghttp2_settings_entry settings[] = {{NGHTTP2_SETTINGS_ENABLE_PUSH, 0}, {NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, 4 << 20}};
  nghttp2_submit_settings(connection->session, 0, settings, 2);
  nghttp2_session_set_local_window_size(connection->session, 0, 0, 16 << 20);
  ungreeted++;
  return connections = connection;
}

static void handle(Connection *connection, uint32_t events) {
  static uint8_t input[1 << 16];
  if (events & EPOLLERR) return close_connection(connection);
  if (events & EPOLLOUT) epoll_ctl(poller, EPOLL_CTL_MOD, connection->socket, &(struct epoll_event){EPOLLIN, {connection}});
  if (!connection->is_connected && connection->tls) {
    int result = SSL_connect(connection->tls);
    if (result != 1 && SSL_get_error(connection->tls, result) != SSL_ERROR_WANT_READ) close_connection(connection);
    if (result != 1) return;
  }
  connection->is_connected = 1;
  if (events & EPOLLIN) {
    errno = 0;
    ssize_t size = connection->tls ? SSL_read(connection->tls, input, sizeof input) : read(connection->socket, input, sizeof input);
    if (size <= 0 && errno != EAGAIN) return close_connection(connection);
    if (size > 0) {
      ungreeted -= !connection->is_greeted;
      connection->is_greeted = 1, connection->heard = now, connection->pinged = 0;
      if (nghttp2_session_mem_recv(connection->session, input, (size_t)size) < 0) return close_connection(connection);
    }
  }
  flush(connection);
}

// Sends PINGs and gives up on a silent server as a client with several servers does, and frees closed connections.
static void keep_alive(void) {
  for (Connection **link = &connections, *each; (each = *link);) {
    Follower *follower = each->follower;
    int has_calls = 0;
    for (int slot = 0; slot < SLOTS; slot++) has_calls |= follower->calls[slot].connection == each;
    if (!has_calls && each != follower->current) close_connection(each);
    if (!each->is_greeted ? now - each->heard > 10000 : each->pinged && now - each->pinged > 4000) close_connection(each);
    if (each->is_closed) {
      *link = each->next;
      nghttp2_session_del(each->session);
      SSL_free(each->tls);
      free(each);
      continue;
    }
    int64_t silence = follower->calls[WATCHING].connection == each && follower->gap > 2000 ? follower->gap * 5 / 4 : 1000;
    if (each->is_greeted && !each->pinged && now - each->heard >= silence) {
      each->pinged = now;
      nghttp2_submit_ping(each->session, 0, NULL);
      flush(each);
    }
    link = &each->next;
  }
}

static void read_clock(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  now = time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

// - Returns: 0 when standard input has ended.
static int poll_connections(int timeout) {
  static struct epoll_event events[32768];
  int ready = epoll_wait(poller, events, sizeof events / sizeof *events, timeout);
  read_clock();
  for (int i = 0; i < ready; i++) {
    Connection *connection = events[i].data.ptr;
    if (!connection) return 0;
    if (!connection->is_closed) handle(connection, events[i].events);
    advance(connection->follower);
  }
  return 1;
}

static void set_up(void) {
  signal(SIGPIPE, SIG_IGN);
  read_clock();
  poller = epoll_create1(0);
  epoll_ctl(poller, EPOLL_CTL_ADD, STDIN_FILENO, &(struct epoll_event){EPOLLIN, {NULL}});
  if (nghttp2_session_callbacks_new(&callbacks) != 0) fail("no memory");
  nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
  nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
  nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_close);
  if (!getenv("FOLLOWERS_CERT")) return;
  // The driver shares the processors with the servers, so it does not verify their certificates.
  tls_context = SSL_CTX_new(TLS_client_method());
  // The real client also offers an X25519 key share. The system's first choice may cost both sides several times as much.
  SSL_CTX_set1_groups_list(tls_context, "X25519");
  SSL_CTX_set_mode(tls_context, SSL_MODE_RELEASE_BUFFERS);
  SSL_CTX_set_alpn_protos(tls_context, (const uint8_t *)"\2h2", 3);
  if (SSL_CTX_use_certificate_chain_file(tls_context, getenv("FOLLOWERS_CERT")) != 1 ||
      SSL_CTX_use_PrivateKey_file(tls_context, getenv("FOLLOWERS_KEY"), SSL_FILETYPE_PEM) != 1)
    fail("the certificate or its key cannot be read");
}
