import StreamDiffCore

extension LayeredSource {
  /// The content of a directory keyspace, with some paths as an earlier version has them. It copies no value. Blocks.
  init(_ present: Base, taking paths: Set<[UInt8]>, from version: Base, in space: SpoolSpace) throws {
    let unchanged = LayeredSource(ContentAndVersion(present: present, version: version))
    var writer = ChangeLayerWriter(over: unchanged.layer, in: space)
    let ranges = paths.sorted { KeyOrder.precedes($0, $1) }.map { KeyRange(under: DirectoryKey.record($0)) }
    let earlier = RootPatchContent(base: version) {}
    try earlier.forEachDifference(from: RootPatchContent(base: present) {}, in: ranges) { key, _, record in
      guard let record else { return try writer.delete(key) }
      try writer.put(record, copying: [ContentAndVersion.versionMark] + key)
    }
    self = try unchanged.adding(&writer)
  }
}

/// The present content, which also reads the values of a version under marked keys.
private struct ContentAndVersion: SyncContent, DeltaBase {
  /// No path of a directory keyspace starts with this byte.
  static let versionMark: UInt8 = UInt8(ascii: "/")

  let present: LayeredSource.Base
  let version: LayeredSource.Base

  var index: LogIndex { present.index }
  var tree: MerkleTree { present.tree }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try present.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    var rest = keys[...]
    while let first = rest.first {
      let isMarked = first.first == Self.versionMark
      let run = rest.prefix { ($0.first == Self.versionMark) == isMarked }
      try (isMarked ? version : present).readValues(of: run.map { isMarked ? Array($0.dropFirst()) : $0 }) {
        try visit(run.startIndex + $0, $1)
      }
      rest = rest.dropFirst(run.count)
    }
  }

  func expectations(of keys: [[UInt8]]) throws -> [Expectation] { try present.expectations(of: keys) }
}
