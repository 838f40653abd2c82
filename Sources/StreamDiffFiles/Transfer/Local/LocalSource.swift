import StreamDiffCore

/// Local content to push or verify: a directory, a file of NDJSON, a keyspace of an export file, or another database.
package indirect enum LocalSource {
  case directory(DirectorySource)
  case entries(NDJSONSource)
  case export(any BackupContent)
  case external(ExternalContent)

  /// Reads all content that is not excluded.
  ///
  /// - Parameter keyspace: the keyspace to take from an export.
  /// - Parameter isComplete: throws for the first entry that cannot be read. Otherwise `unread` lists such entries.
  /// - Parameter isBase: whether the content only serves as the base of a patch. See `ScanOptions.isSource`.
  /// - Parameter takesNewest: takes the newest version of an export, and not that of `stable`.
  /// - Parameter credentials: refuses the credentials in the content, before `willRead`.
  /// - Parameter didWalk: see `ScanOptions.didWalk`.
  /// - Parameter willRead: see `ScanOptions`.
  static func scan(
    _ opened: OpenedSource, keyspace: KeyspaceName, as format: SourceFormat,
    excluding exclusions: Exclusions = .none, cache: ScanCache = ScanCache(directory: nil), isComplete: Bool,
    isBase: Bool = false, takesNewest: Bool = false, observer: any TransferObserver,
    credentials: CredentialCheck? = nil,
    didWalk: (@Sendable ([FoundEntry], TreeLocation) throws -> Void)? = nil,
    willRead: (@Sendable (GrowingSource) -> Void)? = nil
  ) async throws -> LocalSource {
    let meter = ScanMeter()
    let activity: ProgressReading.Activity = isBase ? .readingBase : .reading
    switch opened {
    case .external(let source):
      return .external(try await ExternalContent(reading: source, excluding: exclusions, observer: observer))
    case .export(let reader):
      if reader.manifest[keyspace]?.kind == .directory { try exclusions.checkForDirectory() }
      if !isBase, !takesNewest,
        let stable = try await reader.olderDefault(of: keyspace, excluding: exclusions, observer: observer)
      {
        return .export(stable)
      }
      let source = try await observer.show(.scan(meter, as: activity)) {
        try await FileThreads.run { () throws in
          try ExportSource(reader, keyspace: keyspace, excluding: exclusions, meter: meter)
        }
      }
      return .export(source)
    case .backup(let content): return .export(content)
    case .lines(let path):
      if let credentials, path != StandardStream.name {
        try await FileThreads.run { try credentials.check(linesIn: path) }
      }
      return try await observer.show(.scan(meter, as: activity)) {
        var file = EntryFile(path: path, exclusions: exclusions, meter: meter, bounds: SortBounds())
        if case .records(let key) = format { file.format = .records(field: Array(key.utf8)) }
        return .entries(NDJSONSource(try await file.read()))
      }
    case .tree(let location):
      var options = ScanOptions(
        exclusions: exclusions, isArchive: format == .archive, cache: cache, isSource: !isBase,
        willRead: willRead)
      if credentials != nil || didWalk != nil {
        options.didWalk = { found, walked in
          try credentials?.check(found, in: walked)
          try didWalk?(found, walked)
        }
      }
      let source = try await observer.show(.scan(meter, as: activity)) { [options] in
        try await DirectorySource.scan(location, options, meter: meter)
      }
      if isComplete || location.file != nil, let first = source.unread.first { throw first.error }
      return .directory(source)
    }
  }

  var kind: KeyspaceKind {
    switch self {
    case .directory: .directory
    case .entries, .external: .plain
    case .export(let source): source.kind
    }
  }

  package var tree: MerkleTree { content.tree }

  /// Whether the scan left out something that an archive would keep.
  var omitsAttributes: Bool {
    if case .directory(let source) = self {
      !source.skipped.isEmpty || !source.setIDFiles.isEmpty || !source.accessListPaths.isEmpty
        || !source.capabilityFiles.isEmpty
    } else {
      false
    }
  }

  func warnOfOmissions(_ observer: any TransferObserver, namesLinks: Bool = true) {
    if case .export(let source) = self { source.warnings.forEach(observer.warn) }
    if case .export(let source) = self, source.pushState.isUnfinished {
      observer.warn("the source was saved during an unfinished push, so its files may be from two versions")
    }
    guard case .directory(let source) = self else { return }
    if case let special = source.scanned.skipped, !special.isEmpty {
      let predicate =
        special.count == 1 ? "is not a file, directory or link" : "are not files, directories or links"
      observer.warn("skipped: \(NameList.text(special)) \(predicate)")
    }
    observer.warn(ofRights: source.setIDFiles)
    for name in source.capabilityFiles {
      observer.warn("\(name): capabilities are not transferred without --archive")
    }
    let listed = source.accessListPaths
    if let first = listed.first {
      observer.warn(
        "\(printable(first))\(listed.count > 1 ? " and \(listed.count - 1) more" : ""): only --archive transfers ACLs; "
          + "the pushed mode omits every right that the ACL withholds from some user")
    }
    if namesLinks { warn(ofOutwardLinksIn: source.content, observer) }
    if source.partialFiles > 0 {
      observer.warn("skipped: \(source.partialFiles) partial files of an interrupted pull")
    }
  }

  private func warn(ofOutwardLinksIn content: DirectoryContent, _ observer: any TransferObserver) {
    let others = content.outwardLinks - 1
    guard others >= 0, let first = content.entries.first(where: { $0.outwardTarget != nil }) else { return }
    let link = "\(printable(first.path)) -> \(printable(first.outwardTarget ?? []))"
    let subject = others == 0 ? "the link \(link) leads" : "the links \(link) and \(others) more lead"
    observer.warn(
      "\(subject) out of the directory, so a pulled copy lacks that content: use --copy-links to include it")
  }

  /// Entries that are there and could not be read, or that kept changing.
  var unread: [UnreadEntry] {
    if case .directory(let source) = self { source.unread } else { [] }
  }

  /// See `DirectorySource.skippedNames`.
  var skippedNames: Set<[UInt8]> { if case .directory(let source) = self { source.skippedNames } else { [] } }

  /// See `DirectorySource.vanished`.
  var vanished: [[UInt8]] { if case .directory(let source) = self { source.vanished } else { [] } }

  /// The root before a push has left files out.
  var scannedRoot: Digest {
    if case .directory(let source) = self { source.scanned.content.tree.root } else { tree.root }
  }

  /// Whether a transfer is about this key. Another database leaves keys out, by a prefix or because it cannot hold them, and
  /// a directory the index of a SQLite log.
  func covers(_ key: [UInt8]) -> Bool {
    if case .external(let content) = self { return content.covers(key) }
    guard case .directory(let source) = self, let file = WriteAheadFile(Array(DirectoryKey.path(of: key))),
      file.isIndex
    else { return true }
    return source.database(at: file.database) == nil
  }

  var unsupported: UnsupportedKeys {
    if case .external(let content) = self { UnsupportedKeys(content.skipped) } else { UnsupportedKeys() }
  }

  /// Reads again what has changed since it was scanned; `nil` where that is nothing, or too much.
  func renewed() async throws -> LocalSource? {
    guard case .directory(let source) = self else { return nil }
    return try await source.renewed().map { .directory($0) }
  }

  /// Number of files and links, or of lines with different keys.
  var entries: Int {
    switch self {
    case .directory(let source): source.files
    case .entries(let source): source.tree.count
    case .external(let source): source.tree.count
    case .export(let source): source.countedEntries
    }
  }

  /// Bytes of all files, or of all keys and values.
  var bytes: UInt64 {
    switch self {
    case .directory(let source): source.fileBytes
    case .entries, .export, .external: UInt64(tree.bytes)
    }
  }

  /// The setuid and setgid bits of a file in the keyspace, if `operation` would change nothing else of it.
  func rights(_ operation: PlannedOperation) -> UInt16? {
    if case .directory(let source) = self { source.setIDBits(operation) } else { nil }
  }

  /// The root that this content would have with the setuid and setgid bits of the keyspace, and its pieces that no file lists.
  func root(withRights rights: [[UInt8]: UInt16], strays: [DigestRecord]) -> Digest {
    if case .directory(let source) = self, !(rights.isEmpty && strays.isEmpty) {
      source.root(withSetIDBits: rights, strays: strays)
    } else {
      tree.root
    }
  }

  /// Whether the source says which keys expire. A keyspace then gets exactly its deadlines.
  var carriesDeadlines: Bool {
    switch self {
    case .export: kind == .plain
    case .external(let content): content.carriesDeadlines
    case .directory, .entries: false
    }
  }

  var content: any SyncSource {
    switch self {
    case .directory(let source): source
    case .entries(let source): source
    case .external(let source): source
    case .export(let source): source
    }
  }

  func push(to client: any PushClient, options: SenderOptions) async throws(ClientFailure) -> SyncReport {
    var options = options
    options.carriesDeadlines = carriesDeadlines && client.storesDeadlines
    do {
      return try await DeadlineTransfer(content, to: client).send(options) {
        try await client.push($0, options: $1)
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  func compare<Found: Differences>(
    with client: any ComparedReceiver, _ question: Comparison,
    into empty: @autoclosure @escaping @Sendable () -> Found = NoDifferences()
  ) async throws(ClientFailure) -> ComparisonResult<Found> {
    var question = question
    question.carriesDeadlines = carriesDeadlines && (client as? any PushClient)?.storesDeadlines == true
    do { return try await client.compare(content, question, into: empty()) } catch {
      throw ClientFailure(error)
    }
  }
}
