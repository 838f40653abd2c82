import StreamDiffCore

extension LayeredSource {
  /// The content of a directory keyspace, with some paths as a few earlier versions have them. It copies no value. Blocks.
  init(_ present: Base, taking parts: [(paths: [[UInt8]], version: Base)], in space: SpoolSpace) throws {
    let unchanged = LayeredSource(ContentAndVersions(present: present, versions: parts.map(\.version)))
    var writer = ChangeLayerWriter(over: unchanged.layer, in: space)
    for (number, part) in parts.enumerated() {
      let ranges = part.paths.map { KeyRange(under: DirectoryKey.record($0)) }
      let earlier = RootPatchContent(base: part.version) {}
      try earlier.forEachDifference(from: RootPatchContent(base: present) {}, in: ranges) { key, _, record in
        guard let record else { return try writer.delete(key) }
        try writer.put(record, copying: [ContentAndVersions.versionMark, UInt8(number)] + key)
      }
    }
    self = try unchanged.adding(&writer)
  }
}

/// The present content, which also reads the values of versions. Their keys follow a mark and the version's position.
private struct ContentAndVersions: SyncContent, DeltaBase {
  /// No path of a directory keyspace starts with this byte.
  static let versionMark: UInt8 = UInt8(ascii: "/")

  let present: LayeredSource.Base
  let versions: [LayeredSource.Base]

  var index: LogIndex { present.index }
  var tree: MerkleTree { present.tree }
  var readsInAnyOrder: Bool { present.readsInAnyOrder && versions.allSatisfy(\.readsInAnyOrder) }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try present.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    var rest = keys[...]
    while let first = rest.first {
      let number = version(of: first)
      let run = rest.prefix { version(of: $0) == number }
      let content = number.map { versions[$0] } ?? present
      try content.readValues(of: run.map { number == nil ? $0 : Array($0.dropFirst(2)) }) {
        try visit(run.startIndex + $0, $1)
      }
      rest = rest.dropFirst(run.count)
    }
  }

  private func version(of key: [UInt8]) -> Int? {
    key.count > 2 && key[0] == Self.versionMark && key[1] < versions.count ? Int(key[1]) : nil
  }

  func expectations(of keys: [[UInt8]]) throws -> [Expectation] { try present.expectations(of: keys) }
}
