// Many followers in one process. Each has its own connection and makes the calls of `deploy`, with its keepalives,
// heartbeats and retries. It checks the checksums and roots of a patch instead of applying it.
// In a rollout in batches it waits for its turn. It knows neither bakes nor halts.
//
//   followers COUNT PORT...
//
// The members listen on loopback. A follower takes the first version that it sees as the one that it has. The program prints its
// counters as JSON five times a second, and ends with its standard input. With FOLLOWERS_CERT and FOLLOWERS_KEY it uses TLS.
#include "followers.h"

enum { SECOND = 1000, MAX_PORTS = 9, MAX_BATCHES = 100 };

static Follower *followers;
static int count, ports[MAX_PORTS], port_count;
static uint64_t newest;  // the highest version that a watch has named
static struct { long patches, misses, retries, redirects, reconnects, reports; } totals;
// Describes the first rollout in batches. A switch lasts from the start of the turn until the follower reports its end.
static struct { int switching, most_switching, batches, sizes[MAX_BATCHES]; } turns;

static int64_t jittered(int64_t delay) { return delay * (80 + rand() % 41) / 100; }

static uint32_t crc32c(Bytes bytes) {
  uint32_t crc = ~0u;
  for (size_t i = 0; i < bytes.size; i++) {
    crc ^= bytes.data[i];
    for (int bit = 0; bit < 8; bit++) crc = crc >> 1 ^ (0x82F63B78 & -(crc & 1));
  }
  return ~crc;
}

// The root follows the version's field.
static Content content_of(Bytes message, unsigned field) {
  Content content = {.version = number_in(message, field)};
  Bytes root = bytes_in(message, field + 1);
  if (root.size != sizeof content.root) fail("a version has no root");
  memcpy(content.root, root.data, root.size);
  return content;
}

// MARK: Turns

// Spreads the followers over the places of healthy machines.
static uint64_t place_of(int number) { return (uint64_t)(number + 1) * 0x9E3779B97F4A7C15 >> 1 | 1ull << 63; }

static Rollout rollout_of(Bytes message) {
  if (!message.size) return (Rollout){0};
  if (number_in(message, 7) != 0) fail("a rollout has stopped advancing");
  Bytes places = bytes_in(message, 11);
  return (Rollout){content_of(message, 2), number_in(message, 5), number_in(message, 9), fixed_in(places, 1), fixed_in(places, 2)};
}

// As in `TagFollowing`, the higher index decides between the watch and a read of the tag.
static void observe(Follower *follower, Content tagged, Bytes record, uint64_t index) {
  if (number_in(record, 6) > index) index = number_in(record, 6);
  if (index < follower->observed) return;
  Rollout rollout = rollout_of(record);
  if (!follower->running.version) follower->running = follower->pulled = tagged;
  if (rollout.phase_start != follower->rollout.phase_start) follower->standing = PREPARING;
  follower->observed = index;
  follower->target = rollout.phase_start ? rollout.candidate : tagged;
  follower->rollout = rollout;
}

// - Returns: 0 while the follower has to wait with its next step.
static int take_turn(Follower *follower) {
  const Rollout *rollout = &follower->rollout;
  if (follower->standing != READY || follower->has_turn) return 1;
  if (!rollout->batch || follower->place < rollout->first_place || follower->place > rollout->last_place) return 0;
  if (rollout->batch > MAX_BATCHES) fail("a rollout has too many batches");
  follower->has_turn = 1;
  turns.sizes[rollout->batch - 1]++;
  if ((int)rollout->batch > turns.batches) turns.batches = (int)rollout->batch;
  if (++turns.switching > turns.most_switching) turns.most_switching = turns.switching;
  return 1;
}

static void switch_tree(Follower *follower) {
  follower->running = follower->pulled;
  if (follower->standing == READY) follower->standing = DONE;
}

static Progress progress_of(const Follower *follower) {
  return (Progress){follower->running.version, follower->rollout.phase_start, follower->standing};
}

// MARK: Requests

static void put_watch(Message *request, const Follower *follower) {
  put_text(request, 1, "default");
  put_number(request, 4, 1);
  put_text(request, 8, "stable");
  if (!follower->index) return;
  put_bytes(request, 5, follower->group, 16);
  put_number(request, 6, follower->index);
  put_bytes(request, 7, follower->epoch, 16);
}

static void put_hello(Message *request, const Follower *follower) {
  Message hello = {0}, pull = {0};
  put_number(&hello, 1, 2);  // receiver
  put_number(&hello, 2, 1);
  put_text(&hello, 3, "default");
  put_number(&hello, 4, 2);  // directory
  put_bytes(&hello, 6, follower->running.root, 32);
  put_number(&hello, 7, 1);
  put_number(&hello, 12, 4 << 20);
  put_number(&hello, 19, 17);
  put_number(&hello, 20, 1);
  put_number(&hello, 21, 1);
  put_number(&hello, 29, 1);
  // The server sends patches only to a receiver whose PullRequest takes every kind of frame.
  static const unsigned flags[] = {1, 2, 3, 4, 5, 12, 13, 14};
  for (size_t i = 0; i < sizeof flags / sizeof *flags; i++) put_number(&pull, flags[i], 1);
  put_bytes(&hello, 30, pull.data, pull.size);
  put_bytes(request, 6, hello.data, hello.size);
}

static void put_report(Message *request, Follower *follower) {
  Message report = {0}, running = {0}, turn = {0};
  char name[32];
  snprintf(name, sizeof name, "light-%d", (int)(follower - followers));
  put_number(&running, 1, follower->running.version);
  put_bytes(&running, 2, follower->running.root, 32);
  put_text(&report, 1, name);
  put_text(&report, 3, "stable");
  put_fixed(&report, 4, 1);  // the process
  put_number(&report, 5, ++follower->sequence);
  put_number(&report, 6, 1);
  put_bytes(&report, 7, running.data, running.size);
  put_fixed(&turn, 1, follower->place);
  put_number(&turn, 2, follower->rollout.phase_start);
  put_number(&turn, 3, follower->standing);
  put_bytes(&report, 25, turn.data, turn.size);
  put_text(request, 1, "default");
  put_bytes(request, 2, report.data, report.size);
}

static void begin(Follower *follower, Method method) {
  static const char *const paths[] = {
      [WATCH] = "/streamdiff.v1.KeyValue/Watch", [LOG] = "/streamdiff.v1.Versions/Log", [CONFIRM] = "/streamdiff.v1.Versions/Log",
      [SYNC] = "/streamdiff.v1.StreamDiff/Sync", [REPORT] = "/streamdiff.v1.Rollout/Report"};
  if (!follower->current) follower->current = dial(follower, ports[follower->member]);
  Call *call = &follower->calls[method == WATCH ? WATCHING : method == REPORT ? REPORTING : PULLING];
  *call = (Call){.follower = follower, .method = method, .status = -1, .keeps_open = method == SYNC};
  Message request = {0};
  Headers headers = {0};
  add_header(&headers, ":path", paths[method]);
  if (method == WATCH) put_watch(&request, follower);
  if (method == LOG || method == CONFIRM) {
    put_text(&request, 1, "default");
    put_text(&request, 2, "stable");
    add_header(&headers, "grpc-timeout", "30000000u");
  }
  if (method == SYNC) {
    put_hello(&request, follower);
    add_header(&headers, "streamdiff-heartbeat", "yes");
    add_header(&headers, "streamdiff-archive", "either");
    follower->missing = -1;
    follower->heartbeat_due = now + SECOND / 2;
  }
  if (method == REPORT) {
    put_report(&request, follower);
    add_header(&headers, "grpc-timeout", "5000000u");
    follower->reporting = progress_of(follower);
    totals.reports++;
    if (follower->standing == DONE && follower->has_turn) {
      follower->has_turn = 0;
      turns.switching--;
    }
  }
  add_header(&headers, "streamdiff-redirect", "yes");
  add_header(&headers, "streamdiff-succession", "00");
  char version[24], root[65];
  if (method == SYNC) {
    snprintf(version, sizeof version, "v%lu", follower->pulled.version);
    for (int i = 0; i < 32; i++) sprintf(root + 2 * i, "%02x", follower->pulled.root[i]);
    add_header(&headers, "streamdiff-version", version);
    add_header(&headers, "streamdiff-version-root", root);
  }
  submit(follower->current, call, &headers, &request);
}

// MARK: Responses

static void note_history(Follower *follower, Bytes update) {
  Bytes group = bytes_in(update, 6), epoch = bytes_in(update, 7);
  if (group.size != 16 || epoch.size != 16) fail("a watch has no history");
  if (number_in(update, 1) < follower->index) return;
  follower->index = number_in(update, 1);
  memcpy(follower->group, group.data, 16);
  memcpy(follower->epoch, epoch.data, 16);
}

static void receive_patch(Follower *follower, Call *call, Bytes message) {
  Bytes hello = bytes_in(message, 6), part = bytes_in(message, 16);
  if (hello.size) {
    Bytes root = bytes_in(hello, 6), sizes = bytes_in(bytes_in(hello, 31), 2);
    if (root.size != 32 || memcmp(root.data, follower->pulled.root, 32)) fail("the server's hello has another root");
    if (number_in(hello, 40) != follower->pulled.version) fail("the server's hello has another version");
    if (!sizes.size) return totals.misses++, cancel(call);
    follower->missing = follower->patch_bytes = (int64_t)take_varint(&sizes);
  }
  if (!part.size) return;
  uint32_t checksum;
  memcpy(&checksum, part.data, 4);
  part = (Bytes){part.data + 4, part.size - 4};
  if (checksum != crc32c(part)) fail("a patch has a wrong checksum");
  if (follower->missing == follower->patch_bytes &&
      (part.size < 70 || memcmp(part.data, "SDRP", 4) || memcmp(part.data + 6, follower->running.root, 32) ||
       memcmp(part.data + 38, follower->pulled.root, 32)))
    fail("a patch leads from or to another root");
  follower->missing -= (int64_t)part.size;
}

static void received(Call *call, Bytes message) {
  Follower *follower = call->follower;
  if (call->method == WATCH) {
    note_history(follower, message);
    Content tagged = content_of(bytes_in(message, 8), 1);
    int64_t gap = now - follower->updated < 10 * SECOND ? now - follower->updated : 10 * SECOND;
    follower->gap = !call->has_answer ? 0 : gap > follower->gap * 3 / 4 ? gap : follower->gap * 3 / 4;
    follower->updated = now;
    call->has_answer = 1;
    if (tagged.version > newest) newest = tagged.version;
    observe(follower, tagged, bytes_in(bytes_in(message, 8), 3), number_in(message, 1));
  } else if (call->method == LOG || call->method == CONFIRM) {
    observe(follower, content_of(bytes_in(message, 1), 1), bytes_in(message, 10), number_in(message, 6));
  } else if (call->method == SYNC) {
    receive_patch(follower, call, message);
  }
}

// Follows a redirect, or tries the next member after a pause, as `Failover` does.
static void retry(Call *call, Connection *connection, int64_t *due) {
  Follower *follower = call->follower;
  int is_redirect = call->leader && call->leader != connection->port;
  if (call->status > 0 && call->status != 14 && !call->leader) fail("a call has ended with status %d: %s", call->status, last_error);
  if (is_redirect) totals.redirects++; else totals.retries++;
  *due = now + (is_redirect ? 0 : jittered(call->pushback ? call->pushback : 100));
  if (connection != follower->current) return;
  follower->member = (follower->member + 1) % port_count;
  for (int i = 0; i < port_count; i++) if (is_redirect && ports[i] == call->leader) follower->member = i;
  follower->current = NULL;
}

static void ended(Call *call, Connection *connection) {
  Follower *follower = call->follower;
  if (call->method == WATCH) {
    retry(call, connection, &follower->due[WATCHING]);
    if (!call->has_answer) return;
    totals.reconnects++;
    int64_t spread = now + rand() % SECOND;
    if (spread > follower->due[WATCHING]) follower->due[WATCHING] = spread;
  } else if (call->method == REPORT) {
    if (call->status > 0 && call->status != 14 && call->status != 4) fail("a report was refused: %s", last_error);
    follower->reported = call->status == 0 ? follower->reporting : (Progress){0};
    follower->reported_on = connection->number;
    follower->due[REPORTING] = now + (call->status == 0 ? 10 : 5) * (800 + rand() % 100);
    if (connection->is_closed && connection == follower->current) retry(call, connection, &follower->due[REPORTING]);
  } else if (call->status != 0) {
    retry(call, connection, &follower->due[PULLING]);
    // A round that has failed reads the tag instead of trusting the watch.
    if (call->method == SYNC && !call->leader) follower->step = LOG;
  } else if (call->method == LOG) {
    follower->pulled = follower->target;
    follower->step = SYNC;
  } else if (call->method == SYNC) {
    if (follower->missing != 0) fail("a pull has ended without its whole patch");
    totals.patches++;
    follower->step = CONFIRM;
    if (follower->rollout.phase_start) follower->standing = READY;
  } else {
    switch_tree(follower);
    follower->step = WATCH;
  }
}

// Begins the calls that are due.
static void advance(Follower *follower) {
  Call *calls = follower->calls;
  if (!follower->current && !may_dial()) return;
  if (!calls[WATCHING].connection && now >= follower->due[WATCHING]) begin(follower, WATCH);
  if (follower->step == WATCH && follower->target.version != follower->pulled.version) {
    follower->pulled = follower->target;
    follower->step = SYNC;
    follower->due[PULLING] = now;
  }
  int is_step_due = !calls[PULLING].connection && follower->step != WATCH && now >= follower->due[PULLING];
  if (is_step_due && take_turn(follower)) begin(follower, follower->step);
  if (calls[PULLING].connection && calls[PULLING].method == SYNC && now >= follower->heartbeat_due) {
    if (calls[PULLING].has_head) send_empty_message(&calls[PULLING]);
    follower->heartbeat_due = now + SECOND / 2;
  }
  if (calls[REPORTING].connection || !follower->running.version) return;
  // After a redirect the watch stays on its own connection, so a report has to replace a broken one.
  if (!follower->current && calls[WATCHING].connection && now >= follower->due[REPORTING]) return begin(follower, REPORT);
  if (!follower->current || !follower->current->is_greeted) return;
  Progress progress = progress_of(follower);
  int has_news = memcmp(&follower->reporting, &progress, sizeof progress) != 0;
  // As in `TurnReport.delay`, the start and the end of a rollout are not urgent.
  if (has_news && progress.version == follower->reporting.version && progress.standing == PREPARING) {
    has_news = 0;
    if (progress.phase_start && follower->due[REPORTING] > now + SECOND / 4) follower->due[REPORTING] = now + SECOND / 4;
  }
  if (has_news || follower->reported_on != follower->current->number || now >= follower->due[REPORTING])
    begin(follower, REPORT);
}

static void print_counters(void) {
  int watching = 0, reported = 0;
  for (Follower *each = followers; each < followers + count; each++) {
    watching += each->calls[WATCHING].connection && each->calls[WATCHING].has_answer;
    int is_settled = newest && each->reported.version == newest && !each->rollout.phase_start;
    reported += is_settled && each->current && each->reported_on == each->current->number;
  }
  printf(
      "{\"time\":%.3f,\"version\":%lu,\"watching\":%d,\"reported\":%d,\"patches\":%ld,\"misses\":%ld,\"retries\":%ld,"
      "\"redirects\":%ld,\"reconnects\":%ld,\"reports\":%ld,\"most_switching\":%d,\"batches\":[",
      (double)now / SECOND, newest, watching, reported, totals.patches, totals.misses, totals.retries, totals.redirects,
      totals.reconnects, totals.reports, turns.most_switching);
  for (int i = 0; i < turns.batches; i++) printf("%s%d", i ? "," : "", turns.sizes[i]);
  puts("]}");
  fflush(stdout);
}

int main(int argc, char **argv) {
  if (argc < 3 || argc > 2 + MAX_PORTS || (count = atoi(argv[1])) < 1) fail("usage: followers COUNT PORT...");
  for (int i = 2; i < argc; i++) ports[port_count++] = atoi(argv[i]);
  set_up();
  followers = calloc((size_t)count, sizeof *followers);
  if (!followers) fail("no memory");
  // Machines start one after the other.
  for (int i = 0; i < count; i++) followers[i] = (Follower){.member = i % port_count, .due[WATCHING] = now + i, .place = place_of(i)};
  for (int64_t next_scan = 0, next_line = 0; poll_connections(10);) {
    if (now >= next_scan) {
      for (int i = 0; i < count; i++) advance(&followers[i]);
      keep_alive();
      next_scan = now + 25;
    }
    if (now >= next_line) print_counters(), next_line = now + SECOND / 5;
  }
  return 0;
}
