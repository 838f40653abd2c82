package import StreamDiffCore

/// Encodes the patch between two contents of a keyspace, one frame at a time. Calls block.
package struct RootPatchEncoder {
  /// Takes the next bytes of the patch, and the size of the new values in them. An error ends the encoding.
  package typealias Write = (_ bytes: [UInt8], _ contentBytes: Int) throws -> Void

  package let header: RootPatchHeader
  private let old: RootPatchContent
  private let new: RootPatchContent
  private let ranges: [KeyRange]
  private let sample: ChangeSample
  private var files = ChangedFiles(memory: SessionLimits.pulledChangesBytes)

  /// Compares the contents, without reading values.
  package init(from base: any SyncSource, to target: any SyncSource, kind: KeyspaceKind) throws {
    (old, new) = (RootPatchContent(source: base), RootPatchContent(source: target))
    ranges = target.tree.ranges(differingFrom: base.tree)
    var totals = RootPatchTotals()
    var sample = ChangeSample()
    var files = files
    try new.forEachDifference(from: old, in: ranges) { key, before, record in
      sample.add(from: before, to: record, in: kind)
      if let record { totals.add(put: record) } else { totals.add(deletionOf: key) }
      guard kind == .directory else { return }
      let change = record.map { PlannedOperation.Change.put(valueBytes: $0.valueBytes) } ?? .delete
      files.add([PlannedOperation(key: key, change: change, expectation: .any)])
    }
    self.files = files
    self.sample = sample
    header = RootPatchHeader(
      kind: kind, from: base.tree.root, to: KeyspacePosition(target.tree), totals: totals)
  }

  /// Encodes a patch in memory.
  /// - Parameter level: chooses zstd's level once the changes are known, or returns `nil` to encode nothing.
  /// - Returns: `nil` as soon as `policy` finds that the patch does not pay.
  package static func patch(
    from base: any SyncSource, to target: any SyncSource, kind: KeyspaceKind, policy: RootPatchPolicy,
    level: (RootPatchHeader) -> Int32? = { RootPatchPolicy.level(forPutBytes: $0.putBytes) }
  ) throws -> RootPatch? {
    struct Abandoned: Error {}
    guard policy.isWorthEncoding(from: KeyspacePosition(base.tree), to: KeyspacePosition(target.tree)) else {
      return nil
    }
    let encoder = try RootPatchEncoder(from: base, to: target, kind: kind)
    guard let level = level(encoder.header) else { return nil }
    var (output, content) = (0, 0)
    // A trial that will probably fail only counts its output. If it succeeds, the patch is encoded again.
    var frames: [[UInt8]]? = []
    do {
      try encoder.encode(level: level) { bytes, contentBytes in
        frames?.append(bytes)
        output += bytes.count
        content += contentBytes
        if !policy.isPromising(content: content, output: output) { frames = nil }
        guard policy.isWorthContinuing(encoder.header, content: content, output: output) else {
          throw Abandoned()
        }
      }
    } catch is Abandoned { return nil }
    // A growing array would have spare capacity, which a cache would not count.
    var bytes: [UInt8] = []
    bytes.reserveCapacity(output)
    if let frames {
      for frame in frames { bytes += frame }
    } else {
      try encoder.encode(level: level) { frame, _ in bytes += frame }
    }
    return RootPatch(header: encoder.header, bytes: bytes, sample: encoder.sample)
  }

  /// Encodes a patch in memory, whatever its size.
  package static func patch(from base: any SyncSource, to target: any SyncSource, kind: KeyspaceKind) throws
    -> RootPatch
  {
    let encoder = try RootPatchEncoder(from: base, to: target, kind: kind)
    var output: [UInt8] = []
    try encoder.encode { bytes, _ in output += bytes }
    return RootPatch(header: encoder.header, bytes: output)
  }

  /// - Parameter level: zstd's level; by default `RootPatchPolicy` chooses it.
  package func encode(level: Int32? = nil, write: @escaping Write) throws {
    try write(header.encoded, 0)
    var builder = RootPatchBuilder(
      header, base: old, target: new, level: level ?? RootPatchPolicy.level(forPutBytes: header.putBytes),
      write: write)
    var files = files
    // The last prefix of each length that was examined, and whether its steps cover all keys under it.
    var examined: [(prefix: [UInt8], isCovered: Bool)] = [([], false), ([], false)]
    try new.forEachDifference(from: old, in: ranges) { key, before, after in
      if header.kind == .directory, let end = key.firstIndex(of: 0) {
        // First the whole path, then its pages or its pieces.
        for depth in 0...1 where end + depth < key.count {
          let prefix = key[...(end + depth)]
          if examined[depth].prefix[...] != prefix {
            examined[depth] = (Array(prefix), try cover(Array(prefix), &files, &builder))
          }
          if examined[depth].isCovered { return }
        }
      }
      if let after { try builder.put(after, replacing: before) } else { try builder.add(.delete(key: key)) }
    }
    try builder.endFrame(isLast: true)
  }

  /// Describes all changes under a prefix at once, if they delete everything or leave a file with the usual layout.
  private func cover(_ prefix: [UInt8], _ files: inout ChangedFiles, _ builder: inout RootPatchBuilder) throws
    -> Bool
  {
    guard try !new.records(in: KeyRange(under: prefix), limit: 1).isEmpty else {
      try builder.add(.deleteAll(prefix: prefix))
      return true
    }
    guard let file = try FileList(prefix, in: new).map(IndexedFile.init), try file.hasUsualLayout(in: new)
    else {
      return false
    }
    var sources: [IndexedFile] = []
    if let own = try builder.base.file(prefix).map(IndexedFile.init) {
      guard try own.hasUsualLayout(in: old) else { return false }
      sources.append(own)
    } else {
      let content = KeyRange(from: prefix + [0], to: KeyRange(under: prefix).upper)
      guard try old.records(in: content, limit: 1).isEmpty else { return false }
    }
    let (previous, others) = files.origins(of: file.list.path)
    for path in [previous] + others
    where path != file.list.path && !sources.contains(where: { $0.list.path == path }) {
      // The decoder keeps the lists of all sources of one file.
      guard let list = try builder.base.file(DirectoryKey.record(path)),
        sources.reduce(list.weight, { $0 + $1.list.weight }) <= RootPatchLimits.filePieces
      else { continue }
      let source = IndexedFile(list)
      if try source.hasUsualLayout(in: old) { sources.append(source) }
    }
    try FileListEncoder(
      file: file, sources: sources, previous: sources.firstIndex { $0.list.path == previous }
    )
    .encode(into: &builder)
    return true
  }
}

extension KeyspacePosition {
  fileprivate init(_ tree: MerkleTree) { self.init(root: tree.root, entries: tree.count, bytes: tree.bytes) }
}
