#pragma once
// libcurl, loaded on first use. Linking it would load some 30 libraries at the start of every command.

#include <curl/curl.h>

// The functions that StreamDiff calls, with libcurl's names and signatures.
struct streamdiff_curl {
  CURL *(*easy_init)(void);
  void (*easy_cleanup)(CURL *);
  void (*easy_reset)(CURL *);
  const char *(*easy_strerror)(CURLcode);
  CURLHcode (*easy_header)(CURL *, const char *, size_t, unsigned, int, struct curl_header **);
  CURLM *(*multi_init)(void);
  CURLMcode (*multi_cleanup)(CURLM *);
  CURLMcode (*multi_add_handle)(CURLM *, CURL *);
  CURLMcode (*multi_remove_handle)(CURLM *, CURL *);
  CURLMcode (*multi_perform)(CURLM *, int *);
  CURLMcode (*multi_poll)(CURLM *, struct curl_waitfd *, unsigned, int, int *);
  CURLMcode (*multi_wakeup)(CURLM *);
  CURLMsg *(*multi_info_read)(CURLM *, int *);
  struct curl_slist *(*slist_append)(struct curl_slist *, const char *);
  void (*slist_free_all)(struct curl_slist *);
  time_t (*getdate)(const char *, const time_t *);
};

// Loads and initializes libcurl, and fills `functions`. Returns NULL, or the reason for a failure. Call it once.
const char *streamdiff_curl_load(struct streamdiff_curl *functions);

// curl_easy_setopt and curl_easy_getinfo, which Swift cannot call because they are variadic.
CURLcode streamdiff_curl_set_long(CURL *easy, CURLoption option, long value);
CURLcode streamdiff_curl_set_pointer(CURL *easy, CURLoption option, const void *value);
CURLcode streamdiff_curl_set_writer(CURL *easy, curl_write_callback writer, void *context);
long streamdiff_curl_get_long(CURL *easy, CURLINFO info);
// Returns NULL, or text that lasts until the handle is reset.
const char *streamdiff_curl_get_text(CURL *easy, CURLINFO info);
