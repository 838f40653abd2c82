import ArgumentParser

/// The flag of the commands that create or open a data directory.
struct PacksOption: ParsableArguments {
  @Flag(
    inversion: .prefixedNo,
    help: """
      Whether to store the content of files in packs beside RocksDB. By default a new data directory does, and an \
      existing one keeps its format. Release 0.3.0 cannot open a directory that has ever used packs.
      """)
  var packs: Bool?

  var appliesToNewDirectory: Bool { packs ?? true }
}
