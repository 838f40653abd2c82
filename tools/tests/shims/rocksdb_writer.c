// Another program's RocksDB: rocksdb_writer DIR OPTIONS FAMILIES. Runs one command for each line of input, and answers with "ok".
//   put KEY VALUE, merge KEY VALUE, delete KEY, range FROM TO   add to the batch
//   other KEY VALUE                                             adds a put in the column family "other"
//   write, unlogged                                             commit the batch, with or without the WAL
//   flush, flush-other, compact, ingest KEY VALUE
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static char *error;

static void check(void) {
  if (!error) return;
  fprintf(stderr, "%s\n", error);
  exit(1);
}

static void ingest(rocksdb_t *db, rocksdb_options_t *options, const char *key, const char *value) {
  const char *path = "ingested.sst";
  rocksdb_sstfilewriter_t *file = rocksdb_sstfilewriter_create(rocksdb_envoptions_create(), options);
  rocksdb_sstfilewriter_open(file, path, &error);
  check();
  rocksdb_sstfilewriter_put(file, key, strlen(key), value, strlen(value), &error);
  rocksdb_sstfilewriter_finish(file, &error);
  rocksdb_ingest_external_file(db, &path, 1, rocksdb_ingestexternalfileoptions_create(), &error);
}

int main(int count, char **arguments) {
  if (count != 4) return 64;
  int family_count = atoi(arguments[3]);
  rocksdb_options_t *options = rocksdb_options_create();
  rocksdb_get_options_from_string(rocksdb_options_create(), arguments[2], options, &error);
  check();
  rocksdb_options_set_create_if_missing(options, 1);
  rocksdb_options_set_create_missing_column_families(options, 1);
  const char *names[] = {"default", "other"};
  const rocksdb_options_t *family_options[] = {options, options};
  rocksdb_column_family_handle_t *families[2];
  rocksdb_t *db = rocksdb_open_column_families(options, arguments[1], family_count, names, family_options, families, &error);
  check();

  rocksdb_writebatch_t *batch = rocksdb_writebatch_create();
  rocksdb_writeoptions_t *writing = rocksdb_writeoptions_create();
  rocksdb_flushoptions_t *flushing = rocksdb_flushoptions_create();
  char *line = NULL;
  size_t capacity = 0;
  while (getline(&line, &capacity, stdin) > 0) {
    const char *command = strtok(line, " \n"), *key = strtok(NULL, " \n"), *value = strtok(NULL, " \n");
    size_t key_size = key ? strlen(key) : 0, value_size = value ? strlen(value) : 0;
    if (!strcmp(command, "put")) {
      rocksdb_writebatch_put(batch, key, key_size, value, value_size);
    } else if (!strcmp(command, "merge")) {
      rocksdb_writebatch_merge(batch, key, key_size, value, value_size);
    } else if (!strcmp(command, "delete")) {
      rocksdb_writebatch_delete(batch, key, key_size);
    } else if (!strcmp(command, "range")) {
      rocksdb_writebatch_delete_range(batch, key, key_size, value, value_size);
    } else if (!strcmp(command, "other")) {
      rocksdb_writebatch_put_cf(batch, families[1], key, key_size, value, value_size);
    } else if (!strcmp(command, "write") || !strcmp(command, "unlogged")) {
      rocksdb_writeoptions_disable_WAL(writing, !strcmp(command, "unlogged"));
      rocksdb_write(db, writing, batch, &error);
      rocksdb_writebatch_clear(batch);
    } else if (!strcmp(command, "flush")) {
      for (int each = 0; each < family_count; each++) rocksdb_flush_cf(db, flushing, families[each], &error);
    } else if (!strcmp(command, "flush-other")) {
      rocksdb_flush_cf(db, flushing, families[1], &error);
    } else if (!strcmp(command, "compact")) {
      rocksdb_compact_range(db, NULL, 0, NULL, 0);
    } else if (!strcmp(command, "ingest") && key && value) {
      ingest(db, options, key, value);
    } else {
      return 64;
    }
    check();
    puts("ok");
    fflush(stdout);
  }
  _Exit(0);  // Like a crash, this leaves the last writes in the WAL.
}
