// For LD_PRELOAD: `time` returns the Unix time in FIXED_DATE. OpenSSL and BoringSSL date and check certificates with that
// call. Timers, deadlines and the ages of reports use other clocks, which keep running.
#include <stdlib.h>
#include <time.h>

time_t time(time_t *result) {
  const char *text = getenv("FIXED_DATE");
  if (!text) abort();
  time_t date = atoll(text);
  if (result) *result = date;
  return date;
}
