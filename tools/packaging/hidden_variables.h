// LD_PRELOAD and LD_AUDIT name libraries that were built for the host's C library. launcher.c hides them from the bundled
// loader by changing their first letter, and isolation.c changes it back, so that hooks get the caller's environment.

enum { VISIBLE = 'L', HIDDEN = '\1' };

static int has_prefix(const char *text, const char *prefix) {
  while (*prefix && *prefix == *text) prefix++, text++;
  return !*prefix;
}

static void rename_loader_variables(char **environment, char from, char to) {
  for (char *variable; (variable = *environment); environment++)
    if (variable[0] == from && (has_prefix(variable + 1, "D_PRELOAD=") || has_prefix(variable + 1, "D_AUDIT="))) variable[0] = to;
}
