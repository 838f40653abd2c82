// Swift searches for the arguments with the help of /proc/self/maps, and finds none without that file. This hands them over.
// A static Swift runtime hides the function, so this file is part of the program. For a shared runtime, it is also part of
// the library that tools/packaging/isolation.c describes.

__attribute__((weak)) void _swift_stdlib_overrideUnsafeArgvArgc(char **arguments, int count);

__attribute__((constructor)) static void pass_arguments(int count, char **arguments) {
  if (_swift_stdlib_overrideUnsafeArgvArgc) _swift_stdlib_overrideUnsafeArgvArgc(arguments, count);
}
