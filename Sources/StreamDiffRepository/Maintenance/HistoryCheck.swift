import StreamDiffCore
import StreamDiffFiles

/// Checks the tagged versions in consecutive backups. It reads a segment once, however many of them share it.
struct HistoryCheck {
  private typealias Damage = RepositoryCheck.Damage

  private struct CheckedSegment {
    var damages: [Damage] = []
    var changes: [DigestChange] = []
  }

  private struct Results {
    var histories: [StoredHistory: [Damage]] = [:]
    var segments: [HistoryTable.Segment: CheckedSegment] = [:]
    var tables: [StoredHistory: HistoryTable] = [:]
  }

  private var earlier = Results()
  private var current = Results()

  /// Forgets all but the last backup, since the next one takes nothing from older ones.
  mutating func beginBackup() { earlier = exchange(&current, with: Results()) }

  /// - Parameter content: the newest version; `nil` if it is damaged, so that no root can be checked.
  mutating func damages(
    of keyspace: RepositoryManifest.Keyspace, over content: RepositoryContent?, in catalog: Catalog
  ) async throws -> [RepositoryCheck.Damage] {
    guard let stored = keyspace.history else { return [] }
    var table: HistoryTable? = earlier.tables[stored]
    do { if table == nil { table = try await catalog.historyTable(of: keyspace) } } catch {
      return [try Damage(error, in: stored.table)]
    }
    guard let table else { return [] }
    current.tables[stored] = table
    for segment in table.segments.joined() where current.segments[segment] == nil {
      current.segments[segment] =
        if let known = earlier.segments[segment] { known } else { try await Self.check(segment, in: catalog) }
    }
    let damages: [Damage] = table.segments.joined().flatMap { current.segments[$0]?.damages ?? [] }
    guard damages.isEmpty, let content else { return damages }
    let wrongRoots: [Damage] =
      if let known = earlier.histories[stored] { known } else {
        try await checkRoots(of: table, over: content, in: keyspace.name)
      }
    current.histories[stored] = wrongRoots
    return wrongRoots
  }

  private func checkRoots(of table: HistoryTable, over newest: RepositoryContent, in name: KeyspaceName)
    async throws -> [Damage]
  {
    var content = ChangedContent(newest)
    for (version, segments) in zip(table.history.older, table.segments).reversed() {
      let changes: [DigestChange] = segments.flatMap { current.segments[$0]?.changes ?? [] }
      content = try await FileThreads.run { [content] () throws in try content.applying(changes) }
      guard content.position == version.position else {
        return [Damage(detail: "the entries of \(version.number) of keyspace \(name) do not match its root")]
      }
    }
    return []
  }

  private static func check(_ segment: HistoryTable.Segment, in catalog: Catalog) async throws
    -> CheckedSegment
  {
    do {
      let changes: [DigestChange] = try await CodecThreads.map(segment.values) { part -> [DigestChange] in
        var hasher = SHA256()
        return try await catalog.changes(in: part).map { $0.digested(using: &hasher) }
      }.flatMap(\.self)
      guard try await catalog.digests(of: segment) == changes else {
        throw RepositoryError(.damaged, "the index of a tagged version contradicts its values")
      }
      return CheckedSegment(changes: changes)
    } catch {
      let damage = try Damage(error, in: nil)
      let objects: [Damage] = try await RepositoryCheck.damages(in: segment.index + segment.values) {
        _ = try await catalog.changes(in: $0)
      }
      return CheckedSegment(damages: objects.isEmpty ? [damage] : objects)
    }
  }
}
