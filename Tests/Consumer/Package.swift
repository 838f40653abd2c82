// swift-tools-version: 6.2
import PackageDescription

// tools/consumer builds a copy of this package against a tagged clone that lies beside it.
let package = Package(
  name: "consumer",
  dependencies: [.package(url: "../streamdiff.git", from: "1.0.0")],
  targets: [
    .executableTarget(
      name: "embedded", dependencies: [.product(name: "StreamDiffService", package: "streamdiff")],
      path: "Embedded"),
    .executableTarget(
      name: "client-only", dependencies: [.product(name: "StreamDiffSync", package: "streamdiff")],
      path: "ClientOnly"),
    .executableTarget(
      name: "release", dependencies: [.product(name: "StreamDiffSync", package: "streamdiff")],
      path: "Release"),
  ]
)
