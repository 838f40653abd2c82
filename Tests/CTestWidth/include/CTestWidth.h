#pragma once

// Runs before main, and limits Swift Testing to one test per processor unless the environment sets a width.
// By default all tests start at once. Simulations then hold every thread, and tests that wait for a server time out.
void limit_test_width(void);
