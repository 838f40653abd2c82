import Glibc
import StreamDiffCore

/// Local content to push or verify: a directory, a file of NDJSON, a keyspace of an export file, or another database.
enum LocalSource {
  case directory(DirectorySource)
  case entries(NDJSONSource)
  case export(ExportSource)
  case external(ExternalContent)

  static func scan(
    _ reader: ExportReader, keyspace: KeyspaceName, excluding exclusions: Exclusions,
    observer: any TransferObserver
  ) async throws -> LocalSource {
    if reader.manifest[keyspace]?.kind == .directory { try exclusions.checkForDirectory() }
    let meter = ScanMeter()
    let source = try await observer.show(.scan(meter)) {
      try await FileThreads.run { () throws in
        try ExportSource(reader, keyspace: keyspace, excluding: exclusions, meter: meter)
      }
    }
    return .export(source)
  }

  /// Reads all content that is not excluded.
  ///
  /// - Parameter fileName: the path in the keyspace of a single file; by default its own name.
  /// - Parameter isComplete: throws for the first entry that cannot be read. Otherwise `unread` lists such entries.
  static func scan(
    _ path: String, keyspace: KeyspaceName, as format: SourceFormat, fileName: [UInt8]? = nil,
    excluding exclusions: Exclusions = .none,
    cache: ScanCache = ScanCache(directory: nil), isComplete: Bool, observer: any TransferObserver
  ) async throws -> LocalSource {
    let export = try await FileThreads.run { () throws -> ExportReader? in
      format == .automatic && path != StandardStream.name && ExportReader.recognizes(path)
        ? try ExportReader(path: path) : nil
    }
    if let export {
      return try await scan(export, keyspace: keyspace, excluding: exclusions, observer: observer)
    }
    let meter = ScanMeter()
    return try await observer.show(.scan(meter)) {
      var file = EntryFile(path: path, exclusions: exclusions, meter: meter, bounds: SortBounds())
      var location = TreeLocation(directory: path)
      switch (format, try kind(of: path)) {
      case (.automatic, .plain): return try await entries(of: file, observer)
      case (.records(let key), .plain):
        file.format = .records(field: Array(key.utf8))
        return try await entries(of: file, observer)
      case (.records, .directory):
        throw ClientFailure(.refused, "--key needs NDJSON, but \(path) is a directory")
      case (.archive, .plain):
        throw ClientFailure(.refused, "--archive needs a directory, which \(path) is not")
      case (.file, _): location = try TreeLocation(file: path, named: fileName ?? PathText.split(path).name)
      case (.automatic, .directory), (.archive, .directory): break
      }
      let options = ScanOptions(exclusions: exclusions, isArchive: format == .archive, cache: cache)
      let source = try await DirectorySource.scan(location, options, meter: meter)
      if format == .file, source.files == 0 {
        throw source.unread.first?.error ?? FileError(.changed, path: path, "is gone")
      }
      if isComplete, let first = source.unread.first { throw first.error }
      return .directory(source)
    }
  }

  private static func entries(of file: EntryFile, _ observer: any TransferObserver) async throws
    -> LocalSource
  {
    let content = try await file.read()
    let repeated = content.lines - content.entries.tree.count
    if case .records(let field) = file.format, repeated > 0 {
      observer.warn(
        "\(printable(field)) is not unique: \(repeated) of \(content.lines) records are replaced by later ones with the same key"
      )
    }
    return .entries(NDJSONSource(content))
  }

  /// The kind of keyspace that a path corresponds to: a directory, or anything else (also standard input), which is read as NDJSON.
  /// - Throws: `ClientFailure` when the path does not exist.
  static func kind(of path: String) throws(ClientFailure) -> KeyspaceKind {
    if path == StandardStream.name { return .plain }
    var status = stat()
    guard stat(PathText.cString(path), &status) == 0 else {
      throw ClientFailure(.failed, "\(path): \(String(cString: strerror(errno)))")
    }
    return status.st_mode & S_IFMT == S_IFDIR ? .directory : .plain
  }

  var kind: KeyspaceKind {
    switch self {
    case .directory: .directory
    case .entries, .external: .plain
    case .export(let source): source.kind
    }
  }

  var tree: MerkleTree {
    switch self {
    case .directory(let source): source.tree
    case .export(let source): source.tree
    case .entries(let source): source.tree
    case .external(let source): source.tree
    }
  }

  /// Whether the scan left out something that an archive would keep.
  var omitsAttributes: Bool {
    if case .directory(let source) = self {
      !source.skipped.isEmpty || !source.setIDFiles.isEmpty
    } else {
      false
    }
  }

  func warnOfOmissions(_ observer: any TransferObserver) {
    guard case .directory(let source) = self else { return }
    for name in source.skipped { observer.warn("skipped: \(name) is not a file, directory or link") }
    observer.warn(ofRights: source.setIDFiles)
    if source.partialFiles > 0 {
      observer.warn("skipped: \(source.partialFiles) partial files of an interrupted pull")
    }
  }

  /// Entries that are there and could not be read, or that kept changing.
  var unread: [UnreadEntry] {
    if case .directory(let source) = self { source.unread } else { [] }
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

  func push(to client: StreamDiffClient, options: SyncOptions) async throws(ClientFailure) -> SyncReport {
    switch self {
    case .directory(let source): try await client.push(source, options: options)
    case .entries(let source): try await client.push(source, options: options)
    case .external(let source): try await client.push(source, options: options)
    case .export(let source): try await client.push(source, options: options)
    }
  }
}
