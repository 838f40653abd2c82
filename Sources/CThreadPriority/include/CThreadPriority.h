#pragma once
// This target has no interface. It replaces a function of the C library, and only the program links it.
