#pragma once
// Selects the API level that has SHA256_Init; see SHA256.swift.
#define OPENSSL_API_COMPAT 10101
#include <openssl/sha.h>
