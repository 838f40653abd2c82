import StreamDiffCore

/// Decides which SQLite databases of a source a push can send.
///
/// If neither a database nor its logs changed while all of them were read, they are what a crash would have left, and
/// SQLite recovers from that. It does not matter then whether a program has them open.
struct SourceDatabases: Sendable {
  private(set) var held: [HeldFile] = []
  /// The files of the held databases that another read may find at rest.
  private(set) var changed: [[UInt8]] = []
  /// The files that need no test for writers.
  private(set) var judged: Set<[UInt8]> = []
  /// The databases that are excluded, and so exclude their logs.
  private(set) var excluded: [[UInt8]] = []
  private(set) var indexes: [[UInt8]] = []

  /// Blocks.
  /// - Parameter holdsNone: sends every database as it was read.
  init(in source: DirectorySource, holdsNone: Bool) {
    let errors = Dictionary(source.unread.map { ($0.path, $0.error.code) }) { first, _ in first }
    for path in source.databaseCandidates {
      guard let database = source.database(at: path) else { continue }
      let members = SQLiteUnit.members(of: path)
      indexes.append(SQLiteUnit.index(of: path))
      judged.formUnion(members.dropFirst() + [SQLiteUnit.index(of: path)])
      if source.scanned.excluded.contains(path) { excluded.append(path) }
      let size = source.content.entry(path)?.file?.size
      guard size != nil || errors[path] == .changed else { continue }
      if size ?? 0 >= database.statedBytes { judged.insert(path) }
      guard !holdsNone else { continue }
      // A side file that is not in the source does no harm if the database is whole without it.
      let entries = members.map { source.content.entry($0) }
      let isWhole =
        zip(entries, database.stamps).allSatisfy { $0 != nil || $1 == nil }
        || database.flawed(named: path) == nil
      let failures = members.compactMap { errors[$0] }
      let lacksLog = source.hasLogsElsewhere || members.contains(where: source.scanned.excluded.contains)
      if failures.contains(where: { $0 != .changed }) || !isWhole && lacksLog {
        held.append(HeldFile(path: path, cause: .missingLog))
      } else if !isWhole || !failures.isEmpty || !Self.isAsRead(entries, of: database, in: source) {
        held.append(HeldFile(path: path, cause: .busyDatabase))
        changed += members
      }
    }
  }

  private static func isAsRead(
    _ entries: [DirectoryEntry?], of database: DatabaseFile, in source: DirectorySource
  ) -> Bool {
    guard zip(entries, database.stamps).allSatisfy({ $0 == nil || $0?.stamp == $1 }),
      let tree = try? RootedDirectory(opening: source.location)
    else { return false }
    // A commit may fall within one tick of the file system's clock, so only the bytes show a change of a recent file.
    var reader = PieceReader(tree, usesChecksums: true)
    for case let entry? in entries where entry.stamp?.changed ?? 0 >= source.recentTime {
      for piece in entry.file?.pieces ?? [] {
        guard (try? reader.read(piece, of: entry.path) { _ in }) != nil else { return false }
      }
    }
    return true
  }
}
