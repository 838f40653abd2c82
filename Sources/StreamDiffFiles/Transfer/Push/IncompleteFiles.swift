public import StreamDiffCore

/// A file that a push has not sent, because its copy might be incomplete. The keyspace keeps what it has of it.
public struct HeldFile: Sendable {
  /// The raw value is the predicate of a sentence about the file.
  enum Cause: String {
    case open = "is open for writing"
    case changing = "is still being written"
    case shrunk =
      "has become shorter in the last minute, and the system does not say whether it is still open"
    case busyDatabase = "is a SQLite database that changed while it was read"
    case missingLog = "is a SQLite database whose -wal or -journal file is needed, and cannot be sent with it"
  }

  public let path: [UInt8]
  let cause: Cause

  /// `.openFiles` or `.databases`. With it in `PushOptions.allowed`, the push sends the file.
  public var danger: Danger { cause == .busyDatabase || cause == .missingLog ? .databases : .openFiles }
  package var reason: String { cause.rawValue }

  /// What to do about these files.
  package static func remedy(for files: [HeldFile]) -> String {
    let dangers = files.map(\.danger)
    let copy = dangers.contains(.databases) ? "push a copy of the database from `VACUUM INTO`, " : ""
    return "push again when the writer has finished, \(copy)or add \(Danger.flag(allowing: dangers))"
  }
}

/// Finds the files of a push that must not replace the keyspace's copies: those that are unfinished, and SQLite databases
/// that cannot travel whole. It asks the server only if there is such a file.
struct IncompleteFiles: Sendable {
  /// A push tests only so many of the newest files, and compares only so many doubtful ones with their copies, so that
  /// the push of a fresh build takes no longer.
  private static let examinedFiles: Int = 256

  private let source: DirectorySource
  private let databases: SourceDatabases
  let unfinished: [UnfinishedFile]

  /// Blocks.
  /// - Parameter examinesAll: tests every recent file.
  init(in source: DirectorySource, allowing allowed: Set<Danger>, examinesAll: Bool) {
    let databases = SourceDatabases(in: source, holdsNone: allowed.contains(.databases))
    let files =
      allowed.contains(.openFiles)
      ? [] : source.unfinishedFiles(limit: examinesAll ? .max : Self.examinedFiles)
    self.source = source
    self.databases = databases
    unfinished = files.filter { !databases.judged.contains($0.path) }
  }

  /// The paths that it pays to read once more.
  var changed: [[UInt8]] { databases.changed + unfinished.filter { $0.state == .changed }.map(\.path) }

  /// The source without the held files.
  func source(without held: [HeldFile]) -> DirectorySource {
    source.skipping(held.map(\.path) + databases.excluded, dropping: databases.indexes)
  }

  /// - Returns: the files to hold back, and whether the push would publish a version. That is `false` if all is finished.
  func judge(for keyspace: KeyspaceName, on client: any PushClient, isAtomic: Bool) async throws -> (
    held: [HeldFile], isVersioned: Bool
  ) {
    let files =
      unfinished.filter { $0.doubt == nil } + unfinished.filter { $0.doubt != nil }.prefix(Self.examinedFiles)
    guard !files.isEmpty || !databases.held.isEmpty else { return ([], false) }
    let paths = files.map(\.path).inKeyOrder()
    let server = (client as? StreamDiffClient)?.newest
    var copies: [[UInt8]: DirectoryRecord] = [:]
    var sizes: [[UInt8]: UInt64] = [:]
    var isVersioned = isAtomic
    if let server {
      do {
        async let probe = server.get(DirectoryKey.record([]), in: keyspace)
        try await server.forEachRecord(of: paths, in: keyspace) { copies[$0] = $1 }
        if try await probe.version != nil { isVersioned = true }
      } catch let failure as ClientFailure where failure.missingKeyspace != nil {}
      sizes = copies.mapValues(\.size)
    } else {
      sizes = try await client.retainedSizes(of: paths, in: keyspace, after: PublishRequest()) ?? [:]
      isVersioned = true
    }
    var held = databases.held
    for file in files {
      if !file.isBeingWritten {
        guard file.entry.file?.size ?? 0 < sizes[file.path] ?? 0 else { continue }
      } else if !isVersioned, let server, let copy = copies[file.path],
        try await extends(copy, at: file.path, in: keyspace, on: server)
      {
        continue
      }
      let cause: HeldFile.Cause =
        switch file.state {
        case .open, .idle: .open
        case .changed: .changing
        case .unknown: .shrunk
        }
      held.append(HeldFile(path: file.path, cause: cause))
    }
    return (held.inKeyOrder(by: \.path), isVersioned)
  }

  static func refusal(of files: [HeldFile]) -> ClientFailure {
    let problems = files.prefix(NameList.maximumPaths).map { "\(printable($0.path)) \($0.reason)" }
    let list = NameList.text(problems, of: files.count)
    return ClientFailure(.refused, "nothing was published, because \(list): \(HeldFile.remedy(for: files))")
      .caused(by: .source)
  }

  /// Whether the source's file begins with all bytes of the keyspace's copy.
  private func extends(
    _ copy: DirectoryRecord, at path: [UInt8], in keyspace: KeyspaceName, on server: StreamDiffClient
  ) async throws
    -> Bool
  {
    guard case .file(let depth, let size, let items) = copy.content,
      let file = source.content.entry(path)?.file,
      size <= file.size
    else { return false }
    var pieces = items
    // The end of a file moves only its last cuts, so the last page and the last pieces are all that may differ.
    if depth > 0 {
      guard let last = items.last,
        items.dropLast().map(\.digest) == file.pages.prefix(items.count - 1).map(\.digest),
        let page = try await server.get(DirectoryKey.page(path, last.digest), in: keyspace).value,
        let listed = PieceList.decode(page: page)
      else { return false }
      let shared = file.pages.prefix(items.count - 1).last?.pieces.upperBound ?? 0
      pieces = file.pieces[..<shared].map(\.item) + listed
    }
    let same = zip(pieces, file.pieces).prefix { $0 == $1.item }.count
    return await FileThreads.run { [pieces, location = source.location] in
      guard let opened = try? RootedDirectory(opening: location).file(path) else { return false }
      var offset = pieces[..<same].reduce(UInt64(0)) { $0 + UInt64($1.length) }
      return pieces[same...].allSatisfy { piece in
        defer { offset += UInt64(piece.length) }
        return (try? opened.bytes(at: offset, count: piece.length)).map { SHA256.digest($0) } == piece.digest
      }
    }
  }
}
