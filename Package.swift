// swift-tools-version: 6.2
import PackageDescription

/// tools/build sets the variable for the tested release of Swift. Any other build must survive a new deprecation.
let warningLevel: WarningLevel = Context.environment["STREAMDIFF_WARNINGS"] == "errors" ? .error : .warning

/// Every target of ours: existentials say `any`, C types cannot leak into an API, and members need
/// their module imported.
let strict: [SwiftSetting] = [
  .enableUpcomingFeature("ExistentialAny"),
  .enableUpcomingFeature("InternalImportsByDefault"),
  .enableUpcomingFeature("MemberImportVisibility"),
  .treatAllWarnings(as: warningLevel),
]

/// Tests import their shared helpers with `@testable`, also in an optimized build.
let support: [SwiftSetting] = strict + [.unsafeFlags(["-enable-testing"])]

/// A module map over a library that Debian packages.
func system(_ name: String, _ pkgConfig: String, _ package: String) -> Target {
  .systemLibrary(name: name, pkgConfig: pkgConfig, providers: [.apt([package])])
}

let package = Package(
  name: "streamdiff",
  products: [
    .executable(name: "streamdiff", targets: ["streamdiff"]),
    .library(name: "StreamDiffSync", targets: ["StreamDiffSync"]),
    .library(name: "StreamDiffService", targets: ["StreamDiffService"]),
  ],
  dependencies: [
    .package(url: "https://github.com/apple/swift-nio", from: "2.101.2"),
    .package(url: "https://github.com/apple/swift-nio-ssl", from: "2.37.6"),
    .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.2"),
    .package(url: "https://github.com/apple/swift-log", from: "1.16.2"),
    .package(url: "https://github.com/apple/swift-collections", from: "1.6.0"),
    .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
  ],
  targets: [
    system("CNghttp2", "libnghttp2", "libnghttp2-dev"),
    system("CProtobufC", "libprotobuf-c", "libprotobuf-c-dev"),
    system("CZstd", "libzstd", "libzstd-dev"),
    system("CSnappy", "snappy", "libsnappy-dev"),
    system("CXXHash", "libxxhash", "libxxhash-dev"),
    .systemLibrary(name: "CHiredis", providers: [.apt(["libhiredis-dev"])]),
    system("CRocksDB", "rocksdb", "librocksdb-dev"),
    system("CISAL", "libisal", "libisal-dev"),
    system("CCrypto", "libcrypto", "libssl-dev"),
    system("CX509", "libcrypto", "libssl-dev"),
    system("CEVP", "libcrypto", "libssl-dev"),
    system("CJemalloc", "jemalloc", "libjemalloc-dev"),
    .systemLibrary(name: "CInet"),
    .target(name: "CLinux"),
    .target(name: "CThreadPriority"),
    .target(name: "CMemoryLimit"),
    .target(name: "CCurl"),
    .target(name: "CIPSecMB"),
    .target(name: "CRocksDBShims", linkerSettings: [.linkedLibrary("rocksdb"), .linkedLibrary("isal")]),
    .target(name: "CStreamDiffProtos", dependencies: ["CProtobufC"]),

    .target(
      name: "StreamDiffCore",
      dependencies: [
        "CISAL", "CCrypto", "CIPSecMB", "CZstd", "CSnappy", "CXXHash", "CInet",
        .product(name: "DequeModule", package: "swift-collections"),
      ],
      swiftSettings: strict + [.strictMemorySafety()]),
    .target(
      name: "StreamDiffWire",
      dependencies: [
        "StreamDiffCore", "CNghttp2", "CStreamDiffProtos", "CProtobufC",
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "DequeModule", package: "swift-collections"),
      ],
      swiftSettings: strict),
    .target(
      name: "StreamDiffStorage",
      dependencies: ["StreamDiffCore", "CRocksDB", "CRocksDBShims", "CLinux"],
      swiftSettings: strict),
    .target(
      name: "StreamDiffTransport",
      dependencies: [
        "StreamDiffCore", "StreamDiffWire", "CLinux", "CX509",
        .product(name: "NIOSSL", package: "swift-nio-ssl"),
        .product(name: "NIOTLS", package: "swift-nio"),
        .product(name: "NIOHTTP1", package: "swift-nio"),
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "NIOPosix", package: "swift-nio"),
        .product(name: "Logging", package: "swift-log"),
        .product(name: "DequeModule", package: "swift-collections"),
      ],
      swiftSettings: strict),
    .target(
      name: "StreamDiffReplica",
      dependencies: [
        "StreamDiffCore", "StreamDiffStorage",
        .product(name: "Logging", package: "swift-log"),
        .product(name: "DequeModule", package: "swift-collections"),
      ],
      swiftSettings: strict),
    .target(
      name: "StreamDiffSession",
      dependencies: [
        "StreamDiffCore", "StreamDiffWire", "StreamDiffTransport", "CLinux",
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "NIOPosix", package: "swift-nio"),
        .product(name: "Logging", package: "swift-log"),
        .product(name: "DequeModule", package: "swift-collections"),
        .product(name: "HeapModule", package: "swift-collections"),
      ],
      swiftSettings: strict),
    .target(name: "StreamDiffFiles", dependencies: ["StreamDiffSession"], swiftSettings: strict),
    .target(name: "StreamDiffDeploy", dependencies: ["StreamDiffFiles"], swiftSettings: strict),
    .target(name: "StreamDiffPublish", dependencies: ["StreamDiffFiles"], swiftSettings: strict),
    .target(
      name: "StreamDiffSync", dependencies: ["StreamDiffDeploy", "StreamDiffPublish"], swiftSettings: strict),
    .target(
      name: "StreamDiffStores",
      dependencies: [
        "StreamDiffCore", "StreamDiffWire", "StreamDiffTransport", "StreamDiffFiles", "CHiredis",
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "DequeModule", package: "swift-collections"),
      ],
      swiftSettings: strict),
    .target(
      name: "StreamDiffRepository",
      dependencies: [
        "StreamDiffCore", "StreamDiffWire", "StreamDiffTransport", "StreamDiffPublish", "CCurl", "CEVP",
        "CLinux",
        .product(name: "DequeModule", package: "swift-collections"),
        .product(name: "HeapModule", package: "swift-collections"),
      ],
      swiftSettings: strict),
    .target(
      name: "StreamDiffService",
      dependencies: [
        "StreamDiffCore", "StreamDiffWire", "StreamDiffStorage", "StreamDiffTransport", "StreamDiffReplica",
        "StreamDiffSync", "StreamDiffStores", "CLinux", "CJemalloc",
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "NIOPosix", package: "swift-nio"),
        .product(name: "Logging", package: "swift-log"),
        .product(name: "DequeModule", package: "swift-collections"),
      ],
      swiftSettings: strict),
    .executableTarget(
      name: "streamdiff",
      dependencies: [
        "StreamDiffCore", "StreamDiffTransport", "StreamDiffReplica", "StreamDiffService", "StreamDiffStores",
        "StreamDiffRepository", "StreamDiffSync", "CThreadPriority", "CMemoryLimit",
        .product(name: "ArgumentParser", package: "swift-argument-parser"),
        .product(name: "Logging", package: "swift-log"),
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "ServiceLifecycle", package: "swift-service-lifecycle"),
        .product(name: "UnixSignals", package: "swift-service-lifecycle"),
      ],
      swiftSettings: strict),

    .target(name: "CLinklab", path: "tools/linklab/CLinklab"),
    .target(
      name: "LinkModel", path: "tools/linklab/Model", swiftSettings: strict + [.strictMemorySafety()]),
    .executableTarget(
      name: "linklab",
      dependencies: [
        "LinkModel", "CLinklab", .product(name: "ArgumentParser", package: "swift-argument-parser"),
      ],
      path: "tools/linklab/Program", swiftSettings: strict),
    .executableTarget(
      name: "transport",
      dependencies: [
        "StreamDiffCore", "StreamDiffWire", "StreamDiffTransport", "StreamDiffService",
        .product(name: "ArgumentParser", package: "swift-argument-parser"),
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "NIOPosix", package: "swift-nio"),
      ],
      path: "tools/transport/Program", swiftSettings: strict),
    .testTarget(name: "LinkTests", dependencies: ["LinkModel"], swiftSettings: strict),

    .target(
      name: "Fuzzing",
      dependencies: [
        "Simulator", "StreamDiffCore", "StreamDiffWire", "StreamDiffStorage", "StreamDiffTransport",
        "StreamDiffReplica", "StreamDiffService", "StreamDiffRepository", "StreamDiffSync",
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "Logging", package: "swift-log"),
      ],
      path: "Tests/Fuzzing", swiftSettings: strict),
    .executableTarget(
      name: "fuzz-driver", dependencies: ["Fuzzing", "Simulator"], path: "Tests/FuzzDriver",
      swiftSettings: strict),
    .testTarget(
      name: "FuzzTests", dependencies: ["Fuzzing"], exclude: ["Found"], swiftSettings: strict),

    // What the tests of several modules share. These targets have no tests.
    .testTarget(name: "CoreSupport", dependencies: ["StreamDiffCore"], swiftSettings: support),
    .testTarget(
      name: "FilesSupport", dependencies: ["Simulator", "StreamDiffFiles"], swiftSettings: support),
    .testTarget(
      name: "SessionTests", dependencies: ["CTestWidth", "FilesSupport", "StreamDiffSession"],
      swiftSettings: strict),
    .testTarget(
      name: "FilesTests", dependencies: ["CTestWidth", "CoreSupport", "FilesSupport", "StreamDiffFiles"],
      swiftSettings: strict),
    .testTarget(
      name: "DeployTests", dependencies: ["CoreSupport", "StreamDiffDeploy", "StreamDiffPublish"],
      swiftSettings: strict),
    .testTarget(
      name: "PublishTests", dependencies: ["CoreSupport", "StreamDiffPublish"], swiftSettings: strict),
    .testTarget(
      name: "CoreTests", dependencies: ["CoreSupport", "StreamDiffCore"],
      exclude: ["Content/Merkle/golden.txt", "Raft/Transcripts", "Protocol/Sync/Transcripts"],
      swiftSettings: strict),
    .testTarget(
      name: "WireTests",
      dependencies: ["StreamDiffWire", "StreamDiffCore", .product(name: "NIOCore", package: "swift-nio")],
      swiftSettings: strict),
    .target(
      name: "Simulator",
      dependencies: [
        "StreamDiffCore", "StreamDiffStorage", "StreamDiffReplica",
        .product(name: "HeapModule", package: "swift-collections"),
        .product(name: "Logging", package: "swift-log"),
      ],
      path: "Tests/Simulator", swiftSettings: strict),
    .executableTarget(
      name: "simulate",
      dependencies: [
        "Simulator", "StreamDiffCore", "StreamDiffWire", "StreamDiffStorage", "StreamDiffReplica",
        "StreamDiffService",
        "CJemalloc", .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "ArgumentParser", package: "swift-argument-parser"),
      ],
      path: "Tests/SimulationDriver", swiftSettings: strict),
    .testTarget(
      name: "ReplicaTests",
      dependencies: ["Simulator", "StreamDiffReplica", "StreamDiffStorage", "StreamDiffCore"],
      swiftSettings: strict),
    .testTarget(
      name: "StorageTests", dependencies: ["Simulator", "StreamDiffStorage", "StreamDiffCore"],
      swiftSettings: strict),
    .testTarget(
      name: "RepositoryTests",
      dependencies: ["StreamDiffRepository", "StreamDiffSync", "StreamDiffWire", "StreamDiffCore"],
      swiftSettings: strict),
    // Uses the released API as another package would. If it compiles, nothing was removed or changed.
    .target(
      name: "ReleasedAPI",
      dependencies: ["StreamDiffSync", "StreamDiffService", .product(name: "Logging", package: "swift-log")],
      path: "Tests/Fixtures/ecb5b21c/API", packageAccess: false),
    .target(name: "CTestWidth", path: "Tests/CTestWidth"),
    .testTarget(
      name: "ServiceTests",
      dependencies: [
        "CTestWidth", "ReleasedAPI", "FilesSupport",
        "Simulator", "StreamDiffService", "StreamDiffTransport", "StreamDiffReplica", "StreamDiffWire",
        "StreamDiffStorage", "StreamDiffCore", "StreamDiffSync",
        .product(name: "NIOCore", package: "swift-nio"),
        .product(name: "NIOPosix", package: "swift-nio"),
        .product(name: "NIOEmbedded", package: "swift-nio"),
      ],
      swiftSettings: strict),
  ]
)

// SwiftPM compiles a module again only after a change of a direct dependency. A module that uses the types of an indirect one
// would keep their old layout, and crash. So each target depends directly on all layers below it.
var layersBelow: [String: Set<String>] = [:]
for target in package.targets {
  var direct: Set<String> = []
  for case .byNameItem(let name, _) in target.dependencies where name.hasPrefix("StreamDiff") {
    direct.insert(name)
  }
  let indirect = Set(direct.flatMap { layersBelow[$0] ?? [] }).subtracting(direct)
  target.dependencies += indirect.sorted().map { .byName(name: $0) }
  layersBelow[target.name] = direct.union(indirect)
}

// Optimizing the tests takes longer than running them unoptimized, except for the full sweeps of the state machines.
let sweepsFully = Context.environment["STREAMDIFF_SWEEPS"] == "full"
let sweeping: Set = ["CoreSupport", "CoreTests", "FilesTests", "DeployTests", "PublishTests"]
for target in package.targets where target.isTest && !(sweepsFully && sweeping.contains(target.name)) {
  // A separate job for the module would expand the macros of the tests a second time.
  let flags = ["-Onone", "-no-emit-module-separately-wmo"]
  target.swiftSettings?.append(.unsafeFlags(flags, .when(configuration: .release)))
}

// tools/build --edit names the modules that an optimized build compiles file by file.
if let edited = Context.environment["STREAMDIFF_EDIT"]?.split(separator: ",") {
  let flags = [
    "-no-whole-module-optimization", "-incremental", "-enable-batch-mode", "-driver-batch-size-limit", "1000",
  ]
  for target in package.targets {
    if edited.contains(target.name[...]) { target.swiftSettings?.append(.unsafeFlags(flags)) }
    if target.name == "streamdiff" { target.swiftSettings?.append(.define("EDIT_BUILD")) }
  }
}

/// Puts RocksDB and the Swift runtime into the program, which saves about a quarter of the CPU time of a short command.
@MainActor func linkStatically(_ program: Target) {
  // The shims replace two symbols of RocksDB, and CStaticRuntime two of libdispatch.
  let wrapped = [
    "_ZN7rocksdb6crc32c6ExtendEjPKcm", "_ZN7rocksdb10perf_levelE", "_dispatch_workq_worker_register",
    "_dispatch_workq_worker_unregister",
  ]
  // pkg-config and the module map ask for the shared library.
  let rocksDB = ["--remap-inputs=*/librocksdb.so=/dev/null", "-l:librocksdb.a", "-lz", "-lbz2", "-llz4"]
  // The modules were compiled for the shared runtime, so they do not name what the static one needs.
  let runtime = [
    "-l_FoundationCShims", "-l_FoundationCollections", "-lswiftSynchronization", "-ldispatch",
    "-lBlocksRuntime",
  ]
  // These leave the loader less to read. Packed relocations need glibc 2.36.
  let layout = ["--no-export-dynamic", "-zpack-relative-relocs", "--icf=safe", "-zrelro", "-znow"]
  // The runtime finds Swift's metadata only by the bounds of its sections.
  let linker = wrapped.map { "--wrap=\($0)" } + rocksDB + runtime + layout + ["-znostart-stop-gc"]
  let flags = ["-static-stdlib", "-no-toolchain-stdlib-rpath"] + linker.flatMap { ["-Xlinker", $0] }
  program.linkerSettings = (program.linkerSettings ?? []) + [.unsafeFlags(flags)]
  program.dependencies.append("CStaticRuntime")
  package.targets.append(.target(name: "CStaticRuntime"))
}

// tools/build sets this variable to `static` or `shared`. Other builds get no linker flags.
if let link = Context.environment["STREAMDIFF_LINK"] {
  for target in package.targets where target.isTest || target.type == .executable {
    // lld is several times as fast as gold.
    target.linkerSettings = [.unsafeFlags(["-use-ld=lld"])]
    if link == "static", target.name == "streamdiff" { linkStatically(target) }
  }
}

// SwiftPM builds every test target, whatever the filter. STREAMDIFF_TESTS=CoreTests,WireTests leaves out the others.
if let selected = Context.environment["STREAMDIFF_TESTS"]?.split(separator: ","), !selected.isEmpty {
  package.targets.removeAll { $0.isTest && $0.name.hasSuffix("Tests") && !selected.contains($0.name[...]) }
}
