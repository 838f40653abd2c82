#pragma once
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
