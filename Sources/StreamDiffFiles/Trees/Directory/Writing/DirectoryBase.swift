import StreamDiffCore

/// The destination of a pull as it was compared, with access to the bytes of its files.
struct DirectoryBase: ContentWrapper, DeltaBase {
  let content: DirectoryContent
  let root: OpenFile
  let location: TreeLocation
  let suspects: SuspectFiles
  let spareNames: SpareNames

  var readsInAnyOrder: Bool { true }

  /// Checks pieces by their checksums only: what is built from them is verified by its SHA-256.
  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    var values = content.values
    values.spareName = spareNames.name
    try values.read(
      keys, in: RootedDirectory(root: root, at: location), onChange: suspects.note, visit)
  }

  func expectations(of keys: [[UInt8]]) -> [Expectation] { keys.map { _ in .any } }
}
