import StreamDiffCore

/// A pushed tree whose pieces lie in a `KeptBase`.
struct KeptContent: SyncSource, ContentWrapper {
  var content: DirectoryContent
  private let location: TreeLocation
  private let packs: [KeptPack]
  /// Naming a large file takes a hash of all its pages, and a patch reads its pieces in many calls.
  private let namesOfLargeFiles: [[UInt8]: [UInt8]]

  init(content: DirectoryContent, location: TreeLocation, packs: [KeptPack]) {
    self.content = content
    self.location = location
    self.packs = packs
    var names: [[UInt8]: [UInt8]] = [:]
    for entry in content.entries where entry.file?.pages.isEmpty == false {
      names[entry.path] = entry.file?.keptName
    }
    namesOfLargeFiles = names
  }

  var countedEntries: Int { content.files }

  /// The file of the copy that holds an entry's content, and where that begins.
  func place(of entry: DirectoryEntry) -> (name: [UInt8], offset: UInt64, isPacked: Bool)? {
    guard let file = entry.file else { return nil }
    let name: [UInt8] = namesOfLargeFiles[entry.path] ?? file.keptName
    for pack in packs where CopyPolicy.isPacked(fileOf: file.size) {
      if let place = pack.places[name] { return (pack.name, place.offset, true) }
    }
    return (name, 0, false)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    var values: FileValues = content.values
    values.place = { place(of: $0).map { ($0.name, $0.offset) } }
    try values.read(keys, in: RootedDirectory(opening: location), onChange: { _ in }, visit)
  }

  func readLists(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try content.values.readLists(keys, visit)
  }
}

extension FileContent {
  /// The name of the file with this content in a `KeptBase`.
  var keptName: [UInt8] {
    Array(SHA256.digest(DirectoryRecord(mode: 0o600, content: listing).encode()).description.utf8)
  }
}

extension FileContent.Piece {
  func shifted(by bytes: UInt64) -> Self {
    Self(digest: digest, offset: offset + bytes, length: length, checksum: checksum)
  }
}
