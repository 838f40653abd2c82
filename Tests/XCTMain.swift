// The entry point of the unit tests. Without this file SwiftPM searches an index of all test code for XCTest cases, of which
// there are none, and every build has to write that index.
import Testing
import XCTest

if CommandLine.arguments.contains("swift-testing") { await Testing.__swiftPMEntryPoint() as Never }
XCTMain([]) as Never
