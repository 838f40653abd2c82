// tools/build puts this before every C++ file. Half of BoringSSL's compile time goes into parsing the same library headers for
// each of its files. As a module, Clang parses them once, and again whenever they or the flags change.
#if __has_include(<CNIOBoringSSL.h>)
#include "library.h"
#endif
