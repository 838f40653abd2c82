#pragma once
// This target has no interface. Only the static link of the program has it; see Package.swift.
