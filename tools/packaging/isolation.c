// A library that the program of the tarball and the wheel loads before it starts. It keeps the bundled libraries from
// loading the host's plugins, which were built for another C library or another OpenSSL.

#include <nss.h>
#include <openssl/crypto.h>

#include "hidden_variables.h"

extern char **environ;

__attribute__((constructor)) static void isolate(void) {
  rename_loader_variables(environ, HIDDEN, VISIBLE);

  // These replace the lines of /etc/nsswitch.conf. Both services are part of the C library.
  __nss_configure_lookup("hosts", "files dns");
  __nss_configure_lookup("passwd", "files");
  __nss_configure_lookup("group", "files");
  __nss_configure_lookup("services", "files");

  // The host's openssl.cnf may name providers and engines. The first call decides, so libcurl does not read it either.
  OPENSSL_init_crypto(OPENSSL_INIT_NO_LOAD_CONFIG, NULL);
}
