#pragma once
// Declares only the C library's parser of addresses, because <arpa/inet.h> would also give Core the socket calls.
int inet_pton(int family, const char *text, void *address);

// AF_INET and AF_INET6 of Linux.
#define STREAMDIFF_IPV4 2
#define STREAMDIFF_IPV6 10
