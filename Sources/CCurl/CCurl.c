#include "CCurl.h"

#include <dlfcn.h>

// Earlier releases cannot sign a request for S3.
#define OLDEST_VERSION CURL_VERSION_BITS(7, 87, 0)

static CURLcode (*easy_setopt)(CURL *, CURLoption, ...);
static CURLcode (*easy_getinfo)(CURL *, CURLINFO, ...);

// The cast makes the compiler compare our declaration with libcurl's.
#define LOAD(target, name) \
  if (!(target = (__typeof__(&curl_##name))dlsym(library, "curl_" #name))) return "it lacks curl_" #name
#define LOAD_MEMBER(name) LOAD(functions->name, name)

const char *streamdiff_curl_load(struct streamdiff_curl *functions) {
  void *library = dlopen("libcurl.so.4", RTLD_NOW | RTLD_LOCAL);
  if (!library) return dlerror();

  curl_version_info_data *(*version_info)(CURLversion);
  LOAD(version_info, version_info);
  if (version_info(CURLVERSION_FIRST)->version_num < OLDEST_VERSION) return "the installed one is too old";

  CURLcode (*global_init)(long);
  LOAD(global_init, global_init);
  LOAD(easy_setopt, easy_setopt);
  LOAD(easy_getinfo, easy_getinfo);
  LOAD_MEMBER(easy_init);
  LOAD_MEMBER(easy_cleanup);
  LOAD_MEMBER(easy_reset);
  LOAD_MEMBER(easy_strerror);
  LOAD_MEMBER(easy_header);
  LOAD_MEMBER(multi_init);
  LOAD_MEMBER(multi_cleanup);
  LOAD_MEMBER(multi_add_handle);
  LOAD_MEMBER(multi_remove_handle);
  LOAD_MEMBER(multi_perform);
  LOAD_MEMBER(multi_poll);
  LOAD_MEMBER(multi_wakeup);
  LOAD_MEMBER(multi_info_read);
  LOAD_MEMBER(slist_append);
  LOAD_MEMBER(slist_free_all);
  LOAD_MEMBER(getdate);

  CURLcode code = global_init(CURL_GLOBAL_DEFAULT);
  return code == CURLE_OK ? NULL : functions->easy_strerror(code);
}

CURLcode streamdiff_curl_set_long(CURL *easy, CURLoption option, long value) {
  return easy_setopt(easy, option, value);
}

CURLcode streamdiff_curl_set_pointer(CURL *easy, CURLoption option, const void *value) {
  return easy_setopt(easy, option, value);
}

CURLcode streamdiff_curl_set_writer(CURL *easy, curl_write_callback writer, void *context) {
  CURLcode code = easy_setopt(easy, CURLOPT_WRITEFUNCTION, writer);
  return code == CURLE_OK ? easy_setopt(easy, CURLOPT_WRITEDATA, context) : code;
}

long streamdiff_curl_get_long(CURL *easy, CURLINFO info) {
  long value = 0;
  easy_getinfo(easy, info, &value);
  return value;
}

const char *streamdiff_curl_get_text(CURL *easy, CURLINFO info) {
  char *value = NULL;
  easy_getinfo(easy, info, &value);
  return value;
}
