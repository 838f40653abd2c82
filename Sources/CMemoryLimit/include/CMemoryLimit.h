#pragma once
// This target has no interface. It installs itself when the program starts, and only the program links it.
