package import StreamDiffCore

/// What a manifest records about the versions that a keyspace had on its server.
package struct StoredHistory: Hashable, Sendable {
  /// The SHA-256 of `TaggedHistory.encode`. It shows without a request whether the versions have changed.
  package let digest: Digest
  /// Holds the `HistoryTable`.
  package let table: ObjectReference
  /// The objects that the table names.
  package let parts: [ObjectReference]

  package init(digest: Digest, table: ObjectReference, parts: [ObjectReference]) {
    (self.digest, self.table, self.parts) = (digest, table, parts)
  }

  package var objects: [ObjectReference] { [table] + parts }
}

/// Release 0.3.0 refuses further fields, and its prune deletes objects that no layer or patch names. The history is therefore
/// listed as patches that lead from the keyspace's root to the same root, which no pull applies. Each begins with the table.
/// A patch without parts follows, from `"tagged versions" and a zero | index of the backup u64 | 8 zeros` to `digest`.
///
/// When that release writes the next backup, it copies these patches although the tags may have changed. The index then
/// differs from the manifest's, and they are not a history any more.
extension StoredHistory {
  private static let magic: [UInt8] = Array("tagged versions".utf8) + [0]

  func asPatches(at root: Digest, in origin: RepositoryManifest.Origin) -> [RepositoryManifest.Patch] {
    guard case .backup(let index, _) = origin else { preconditionFailure("only a backup has a history") }
    let size: Int = RepositoryLimits.patchParts - 1
    let lists: [RepositoryManifest.Patch] = stride(from: 0, to: max(1, parts.count), by: size).map { start in
      RepositoryManifest.Patch(from: root, to: root, parts: [table] + parts[start...].prefix(size))
    }
    let bytes: [UInt8] = Self.magic + [index.rawValue, 0].flatMap { [UInt8](littleEndian: $0) }
    let mark: Digest = bytes.withUnsafeBytes { Digest(copying: $0.bytes) }
    return lists + [RepositoryManifest.Patch(from: mark, to: digest, parts: [])]
  }

  /// Removes the history from the start of a keyspace's patches.
  /// - Returns: `nil` if they do not begin with one.
  init?(
    taking patches: inout [RepositoryManifest.Patch], at root: Digest, in origin: RepositoryManifest.Origin
  ) {
    guard case .backup = origin, let table = patches.first?.parts.first,
      let end = patches.firstIndex(where: \.parts.isEmpty)
    else { return nil }
    self.init(digest: patches[end].to, table: table, parts: patches[..<end].flatMap { $0.parts.dropFirst() })
    guard asPatches(at: root, in: origin)[...] == patches[...end] else { return nil }
    patches.removeFirst(end + 1)
  }
}

extension RepositoryManifest.Patch {
  /// False for what release 0.3.0 has copied of a `StoredHistory`.
  var changesRoot: Bool { from != to && !parts.isEmpty }
}

/// The versions of a keyspace in one backup, and where their entries are.
///
///     `RootPatchHeader` | features | length | `TaggedHistory.encode` | for each older version: list of segments
///     segment: plain bytes | list of index parts | list of value parts
///
/// The header is that of an empty patch from the keyspace's root to itself, which `repo verify` of release 0.3.0 expects.
package struct HistoryTable: Hashable, Sendable {
  /// Changes that one backup wrote. Each says what a key holds in its version, so it stays true whatever the next version is.
  ///
  ///     part: plain length u32 LE | zstd frame of `VersionChange`s
  package struct Segment: Hashable, Sendable {
    /// The size of its keys and values.
    package var plainBytes = 0
    /// Has `DigestChange.encoded` for each change in `values`, so that later backups need not fetch those.
    package var index: [ObjectReference] = []
    package var values: [ObjectReference] = []

    package init() {}
  }

  /// A part ends with the change that takes it to this size, and so stays below `RepositoryLimits.partBytes`.
  static let partBytes = 4 << 20
  private static let largestPartBytes = partBytes + 2 * Limits.valueBytes
  private static let segmentParts = RepositoryLimits.patches * RepositoryLimits.patchParts

  package let history: TaggedHistory
  /// For each of `history.older`, the segments that turn the next version into it.
  package let segments: [[Segment]]

  package init(_ history: TaggedHistory, segments: [[Segment]]) {
    precondition(segments.count == history.older.count, "\(segments.count) lists of segments")
    (self.history, self.segments) = (history, segments)
  }

  var parts: [ObjectReference] { segments.joined().flatMap { $0.index + $0.values } }

  package func encode(of kind: KeyspaceKind) -> [UInt8] {
    var writer = FieldWriter()
    let head: KeyspacePosition = history.head.position
    writer.raw(RootPatchHeader(kind: kind, from: head.root, to: head, totals: RootPatchTotals()).encoded)
    writer.requiredFeatures()
    writer.counted(history.encode())
    for version in segments {
      writer.list(version) { segment, writer in
        writer.number(segment.plainBytes)
        for parts in [segment.index, segment.values] { writer.list(parts) { $0.write(to: &$1) } }
      }
    }
    return writer.bytes
  }

  package init(decoding bytes: [UInt8]) throws(RepositoryError) {
    var reader = FieldReader(bytes[...], of: "a table of tagged versions")
    _ = try reader.raw(RootPatchHeader.byteCount)
    try reader.requiredFeatures()
    let encoded = try reader.counted("size of the versions", atMost: RepositoryLimits.partBytes)
    guard let history = TaggedHistory(decoding: Array(encoded)) else {
      throw reader.malformed("its versions are invalid")
    }
    var segments: [[Segment]] = []
    for _ in history.older {
      segments.append(try reader.list("number of segments", atMost: RepositoryLimits.layers, Self.segment))
    }
    try reader.end()
    self.init(history, segments: segments)
  }

  private static func segment(from reader: inout FieldReader) throws(RepositoryError) -> Segment {
    var segment = Segment()
    segment.plainBytes = try reader.number("size of a segment")
    segment.index = try reader.list("number of parts", atMost: segmentParts, ObjectReference.read)
    segment.values = try reader.list("number of parts", atMost: segmentParts, ObjectReference.read)
    return segment
  }

  static func part(of plain: [UInt8]) throws -> [UInt8] {
    try [UInt8](littleEndian: UInt32(plain.count)) + BlockCodec.compress(plain, level: 3)
  }

  /// - Returns: `nil` if the part is malformed.
  package static func changes(inPart part: [UInt8]) -> [VersionChange]? {
    part.withUnsafeBytes { (part: UnsafeRawBufferPointer) -> [VersionChange]? in
      guard let length = UInt32(littleEndian: part.bytes, at: 0), 1...largestPartBytes ~= Int(length),
        let plain = try? BlockCodec.decompress(
          UnsafeRawBufferPointer(rebasing: part.dropFirst(4)), plainBytes: Int(length))
      else { return nil }
      return VersionChange.list(decoding: plain)
    }
  }
}
