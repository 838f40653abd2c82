// Stands in for the program in test_portable_program.py. It uses the host as the program does, and prints what it sees.

#include <netdb.h>
#include <openssl/evp.h>
#include <pwd.h>
#include <stdio.h>
#include <sys/prctl.h>

extern char **environ;

int main(int count, char **arguments) {
  for (int index = 0; index < count; index++) printf("argument %s\n", arguments[index]);
  for (char **variable = environ; *variable; variable++) printf("variable %s\n", *variable);
  char name[16];
  prctl(PR_GET_NAME, name);
  printf("name %s\n", name);

  struct passwd *user = getpwuid(0);
  if (user) printf("user %s\n", user->pw_name);
  struct addrinfo *addresses;
  if (getaddrinfo("localhost", NULL, NULL, &addresses) == 0) puts("host localhost");
  if (EVP_DigestInit_ex(EVP_MD_CTX_new(), EVP_sha256(), NULL)) puts("digest sha256");

  FILE *maps = fopen("/proc/self/maps", "r");
  for (char line[8192]; maps && fgets(line, sizeof line, maps);) printf("mapping %s", line);
  return 0;
}
