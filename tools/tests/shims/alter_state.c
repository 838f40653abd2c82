// Puts records into the state of a replica that does not run, as another program might.
//
//   alter_state DIRECTORY KEY VALUE [KEY VALUE]…     in hexadecimal; an empty VALUE removes the record
//   alter_state DIRECTORY KEY                        prints its value
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static char *bytes(const char *hex, size_t *length) {
  *length = strlen(hex) / 2;
  char *result = malloc(*length + 1);
  for (size_t each = 0; each < *length; each++) {
    unsigned byte;
    if (sscanf(hex + 2 * each, "%2x", &byte) != 1) exit(64);
    result[each] = (char)byte;
  }
  return result;
}

static void check(char *error) {
  if (error == NULL) return;
  fprintf(stderr, "alter_state: %s\n", error);
  exit(1);
}

int main(int count, char **arguments) {
  if (count < 3) return 64;
  char *error = NULL;
  rocksdb_options_t *options = rocksdb_options_create();
  rocksdb_t *database = rocksdb_open(options, arguments[1], &error);
  check(error);
  size_t key_length, value_length;
  char *key = bytes(arguments[2], &key_length);
  if (count == 3) {
    rocksdb_readoptions_t *reads = rocksdb_readoptions_create();
    char *value = rocksdb_get(database, reads, key, key_length, &value_length, &error);
    check(error);
    for (size_t each = 0; value != NULL && each < value_length; each++) printf("%02x", (unsigned char)value[each]);
    printf("\n");
  }
  rocksdb_writeoptions_t *writes = rocksdb_writeoptions_create();
  for (int each = 2; each + 1 < count; each += 2) {
    key = bytes(arguments[each], &key_length);
    char *value = bytes(arguments[each + 1], &value_length);
    if (value_length > 0) {
      rocksdb_put(database, writes, key, key_length, value, value_length, &error);
    } else {
      rocksdb_delete(database, writes, key, key_length, &error);
    }
    check(error);
  }
  rocksdb_flushoptions_t *flush = rocksdb_flushoptions_create();
  rocksdb_flush(database, flush, &error);
  check(error);
  rocksdb_close(database);
  return 0;
}
