import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores

/// Finds the copies of keys that a migration has copied and now skips. It removes none, since a copy may be the only one.
struct StaleCopies {
  let keyspace: MigratingKeyspace
  let status: MigrationStatus

  /// The notes for `start` and `finish`.
  func notes() async throws -> [String] {
    let plan = status.plan
    let (underSkip, unsupported, isCut) = try await keyspace.environment.pool.run { try keysOfGroup() }
    let cut =
      isCut
      ? ["The search for stale copies of excluded keys stopped after \(PatternSearch.examinedKeys) keys."]
      : []
    var copied = unsupported
    if plan.origin == .store {
      // The keyspace was empty at the start, so these keys were once part of the migration.
      copied += underSkip.joined()
    } else if !underSkip.isEmpty {
      do { copied += try await keysOfStore(among: Array(underSkip.joined())) } catch let error as StoreError {
        return Self.note(on: copied) + [
          "Keys under --skip\(plan.excluded.isEmpty ? "" : " or --exclude") may have stale copies, and the store cannot be read: \(error)."
        ]
      }
    }
    return Self.note(on: copied) + cut
  }

  /// Blocks.
  /// - Returns: the first keys under each skipped prefix and of the patterns, those that the store now holds in a form that
  ///   is not copied, and whether the search for the patterns was cut short.
  private func keysOfGroup() throws -> (underSkip: [[[UInt8]]], unsupported: [[UInt8]], isCut: Bool) {
    let view = try keyspace.replica.view()
    guard let record = view.keyspace(named: keyspace.name) else { return ([], [], false) }
    let plan = status.plan
    let underSkip = try plan.skipped.filter { $0.starts(with: plan.prefix) }.map {
      try view.digests(
        in: record, ranges: [($0, StoreScope(prefix: $0).end)], limit: MigrationStatus.listLimit + 1
      )
      .map(\.key)
    }
    let excluded = try PatternSearch(
      for: plan.patterns, under: plan.prefix, in: record, of: view, limit: MigrationStatus.listLimit + 1)
    let listed = status.skipped.map(\.key).filter { plan.contains($0) }.sorted(by: KeyOrder.precedes)
    let unsupported = try view.digests(in: record, ranges: listed.map { ($0, $0 + [0]) }).map(\.key)
    return ((underSkip + [excluded.keys]).filter { !$0.isEmpty }, unsupported, excluded.isCut)
  }

  private func keysOfStore(among keys: [[UInt8]]) async throws -> [[UInt8]] {
    // A clone must not touch the store.
    guard keyspace.record?.suspension != .clone else { return [] }
    return try await keyspace.environment.withStore(status.plan) { store in
      var found: [[UInt8]] = []
      var rest = keys[...]
      while !rest.isEmpty, found.count <= MigrationStatus.listLimit {
        found += try await store.read(Array(rest.prefix(16))).filter { $0.content != .absent }.map(\.key)
        rest = rest.dropFirst(16)
      }
      return found
    }
  }

  /// The record does not say which side owned a key when it was skipped, so the note names no side as the stale one.
  private static func note(on keys: [[UInt8]]) -> [String] {
    let keys = Set(keys).sorted(by: KeyOrder.precedes)
    guard !keys.isEmpty else { return [] }
    let list = keys.prefix(MigrationStatus.listLimit).map { printable($0.prefix(200)) }.joined(
      separator: ", ")
    return [
      "The migration no longer keeps these skipped keys equal, and removes none. The copy on the side that did not own a key "
        + "when it was skipped is stale or missing, so compare both sides before you delete one: \(list)"
        + (keys.count > MigrationStatus.listLimit ? ", and more" : "")
    ]
  }
}
