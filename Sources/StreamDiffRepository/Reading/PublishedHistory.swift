import StreamDiffCore
import StreamDiffFiles

/// The tags of a repository's head, in the form in which a backup holds the channels of one keyspace.
struct PublishedHistory: Sendable {
  /// Leaves space for the newest version, and for the one that a restore adds.
  private static let taggedVersions: Int = VersionLimits.versions - 2
  private static let deletionsPerBatch: Int = 4096

  private(set) var history: TaggedHistory
  /// The tags beyond the limits of a server.
  private(set) var omittedTags: [VersionTag] = []
  /// For each of `history.versions`.
  private let entries: [RepositoryManifest.Keyspace]

  /// - Parameter manifests: those of the tagged versions, and last the newest one.
  init(
    of newest: RepositoryManifest.Keyspace, in manifests: [RepositoryManifest], tags: [RepositoryHead.Tag],
    ledger: ReleaseLedger
  ) {
    let usable = manifests.filter { $0[newest.name]?.kind == newest.kind }
    let numbers = Set(usable.map(\.version))
    let preferred = tags.filter { $0.name == .stable } + tags.sorted { $0.version > $1.version }
    var names: [UInt64: Set<VersionTag>] = [:]
    var omitted: [VersionTag] = []
    for tag in preferred where numbers.contains(tag.version) {
      var named: Set<VersionTag> = names[tag.version] ?? []
      let hasSpace = !named.isEmpty || names.count < Self.taggedVersions
      named.insert(tag.name)
      if hasSpace, named.count <= VersionLimits.tagsPerVersion {
        names[tag.version] = named
      } else {
        omitted.append(tag.name)
      }
    }
    let kept = usable.filter { names[$0.version] != nil || $0.version == usable.last?.version }
    let entries = kept.compactMap { $0[newest.name] }
    let records: [VersionRecord] = zip(kept, entries).map { manifest, entry in
      let note = VersionNote(
        session: SessionID(high: 0, low: 0), time: manifest.time * 1000, writer: "repository",
        message: manifest.userMessage)
      var record = VersionRecord(
        number: VersionNumber(manifest.version), position: entry.position, index: .zero, note: note,
        tags: names[manifest.version]?.sorted() ?? [])
      record.hasUnfinishedPush = entry.hasUnfinishedPush
      return record
    }
    guard var history = TaggedHistory(of: records, keep: VersionLimits.defaultKeep) else {
      preconditionFailure("no manifest has keyspace \(newest.name)")
    }
    history.ledger = ledger
    self.history = history
    self.entries = entries
    omittedTags = omitted
  }

  /// See `RestoreSource.readChanges`. It fetches only the blocks with the values that differ.
  func readChanges(
    ofVersion offset: Int, in catalog: Catalog,
    _ consume: @escaping @Sendable ([VersionChange]) throws -> Void
  ) async throws {
    let next = try await catalog.content(of: entries[offset + 1])
    let content = try await catalog.content(of: entries[offset], reusing: next)
    let (missing, extra) = try await FileThreads.run { () throws in
      try ChangedContent(content).difference(from: next)
    }
    for start in stride(from: 0, to: extra.count, by: Self.deletionsPerBatch) {
      let changes = extra[start...].prefix(Self.deletionsPerBatch).map { VersionChange(key: $0, value: nil) }
      try await FileThreads.run { () throws in try consume(changes) }
    }
    try await content.forEachEntry(among: missing) { entries in
      let changes = entries.map { VersionChange(key: $0.key, value: Array($0.value)) }
      try await FileThreads.run { () throws in try consume(changes) }
    }
  }
}

extension ChangedContent {
  private static let comparedRecords: Int = 4096

  /// Blocks.
  /// - Returns: the keys whose entries `present` lacks, and the keys that only `present` has.
  func difference(from present: any SyncContent) throws -> (missing: Set<[UInt8]>, extra: [[UInt8]]) {
    var missing: Set<[UInt8]> = []
    var extra: [[UInt8]] = []
    var next: [UInt8]? = []
    while let lower = next {
      var page: [DigestRecord] = []
      try present.readRecords(from: lower, to: nil, limit: Self.comparedRecords, into: &page)
      next = page.last.map { $0.key + [0] }
      var unmatched = Dictionary(page.map { ($0.key, $0.digest) }) { first, _ in first }
      try forEachRecord(from: lower, to: next) { span, digest, _ in
        let key = span.withUnsafeBufferPointer { Array($0) }
        if unmatched.removeValue(forKey: key) != digest { missing.insert(key) }
      }
      extra += page.map(\.key).filter { unmatched[$0] != nil }
    }
    return (missing, extra)
  }
}
