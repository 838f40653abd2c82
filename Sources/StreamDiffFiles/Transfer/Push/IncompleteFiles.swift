public import StreamDiffCore

/// A file that a push has not sent, because its copy might be incomplete. The keyspace keeps what it has of it.
public struct HeldFile: Sendable {
  public let path: [UInt8]
  /// `.openFiles` or `.databases`. With it in `PushOptions.allowed`, the push sends the file.
  public let danger: Danger
  /// Whether the file may be the new name of one that the keyspace has.
  var mayBeRenamed: Bool = false

  /// The predicate of a sentence about the file.
  package var reason: String {
    danger == .databases
      ? "belongs to a SQLite database with changes in its log or journal" : "is open for writing"
  }

  /// What to do about these files.
  package static func remedy(for files: [HeldFile]) -> String {
    let dangers = files.map(\.danger)
    let copy = dangers.contains(.databases) ? "push a copy of the database from `VACUUM INTO`, " : ""
    return "push again when the writer has finished, \(copy)or add \(Danger.flag(allowing: dangers))"
  }
}

/// Finds the files of a push that must not replace the keyspace's copies: those that are open for writing, and SQLite
/// databases whose files are not whole. It asks the server only if there is such a file.
///
/// If the keyspace has no copy of a held file, the push deletes nothing, because the file may have been renamed. For a
/// live database, `--allow open-files` is safer than `--allow databases`, because it sends the file only when that is
/// whole.
struct IncompleteFiles {
  let source: DirectorySource
  let keyspace: KeyspaceName
  let options: PushOptions
  let client: any PushClient

  /// - Parameter unfinished: the files that their writers had not finished when the scan read them.
  /// - Throws: `.refused` if the push would publish a version.
  func find(unfinished: [[UInt8]]) async throws -> [HeldFile] {
    let databases = await FileThreads.run { [source] in source.incompleteDatabases().map(\.path) }
    let ofDatabases = Set(databases.flatMap(withSideFiles))
    var suspects: [HeldFile] = []
    if !options.allowed.contains(.databases) {
      suspects += databases.map { HeldFile(path: $0, danger: .databases) }
    }
    if !options.allowed.contains(.openFiles) {
      suspects += unfinished.filter { !ofDatabases.contains($0) }.map {
        HeldFile(path: $0, danger: .openFiles)
      }
    }
    guard !suspects.isEmpty else { return [] }
    guard !options.isAtomic, let server = (client as? StreamDiffClient)?.newest else {
      throw refusal(of: suspects)
    }
    let copies = try await copies(of: suspects, on: server)
    var held: [[UInt8]: HeldFile] = [:]
    for var file in suspects {
      if file.danger == .openFiles, let copy = copies[file.path],
        try await extends(copy, at: file.path, on: server)
      {
        continue
      }
      // A database and its log must not come from two moments.
      for path in withSideFiles(file.path) { held[path] = HeldFile(path: path, danger: file.danger) }
      file.mayBeRenamed = copies[file.path] == nil
      held[file.path] = file
    }
    return held.values.sorted { KeyOrder.precedes($0.path, $1.path) }
  }

  private func withSideFiles(_ path: [UInt8]) -> [[UInt8]] {
    [path] + (SQLiteLog.suffixes + ["-shm"]).map { path + $0.utf8 }.filter { source.content.entry($0) != nil }
  }

  private func refusal(of files: [HeldFile]) -> ClientFailure {
    let problems = files.prefix(NameList.maximumPaths).map { "\(printable($0.path)) \($0.reason)" }
    let list = NameList.text(problems, of: files.count)
    return ClientFailure(.refused, "nothing was published, because \(list): \(HeldFile.remedy(for: files))")
      .caused(by: .source)
  }

  /// - Throws: the refusal, if the keyspace is versioned.
  private func copies(of files: [HeldFile], on server: StreamDiffClient) async throws -> [[UInt8]:
    DirectoryRecord]
  {
    var records: [[UInt8]: DirectoryRecord] = [:]
    do {
      let first = try await server.get(DirectoryKey.record(files[0].path), in: keyspace)
      if first.version != nil { throw refusal(of: files) }
      guard first.kind == .directory else { return [:] }
      try await server.forEachRecord(of: files.map(\.path), in: keyspace) { records[$0] = $1 }
    } catch let failure as ClientFailure where failure.missingKeyspace != nil {
      return [:]
    }
    return records
  }

  /// Whether the source's file begins with all bytes of the keyspace's copy.
  private func extends(_ copy: DirectoryRecord, at path: [UInt8], on server: StreamDiffClient) async throws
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
