import ArgumentParser

/// The flag of the commands that create or open a data directory.
struct PacksOption: ParsableArguments {
  @Flag(
    name: .customLong("packs"),
    help: """
      Store the content of files in packs beside RocksDB, which makes large pulls cheaper. The directory keeps this \
      setting, and release 0.3.0 cannot open it.
      """)
  var isOn: Bool = false
}
