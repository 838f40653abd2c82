package import StreamDiffCore

/// A page of the keys whose entries differ between two versions.
package struct VersionDifference: Sendable {
  package struct Change: Hashable, Sendable {
    package var key: [UInt8]
    /// `nil` if the key was added.
    package var old: DigestRecord?
    /// `nil` if the key was deleted.
    package var new: DigestRecord?
  }

  /// In ascending order of their keys. A page can be empty although more follow.
  package var changes: [Change]
  /// The key after which the next page starts; `nil` after the last page.
  package var last: [UInt8]?
}

extension StateView {
  /// Compares two retained versions, in either order. Reads only the layers between them, and the digests of their keys.
  /// - Parameters:
  ///   - after: `last` of the previous page.
  ///   - limit: the maximum number of changes, above 0.
  /// - Returns: `nil` unless both versions are retained.
  package func difference(
    of name: KeyspaceName, from old: VersionNumber, to new: VersionNumber, prefix: [UInt8] = [],
    after: [UInt8]? = nil, limit: Int
  ) throws(StorageError) -> VersionDifference? {
    guard let versioned = try versioned(name), versioned.state.retained.contains(old),
      versioned.state.retained.contains(new)
    else { return nil }
    let newer = max(old, new)
    var page = try versioned.difference(
      in: versioned.layers(from: min(old, new), below: newer), to: newer, prefix, after: after, limit: limit)
    if new < old { page.changes = page.changes.map { .init(key: $0.key, old: $0.new, new: $0.old) } }
    return page
  }

  /// The changes that lead to the version that this view shows.
  /// - Parameter old: a retained version, or `nil` for an empty keyspace. In the view right after a publish it may also be
  ///   the previous head, whose layer is complete then even if that version was forgotten.
  package func changes(
    of name: KeyspaceName, since old: VersionNumber?, prefix: [UInt8], after: [UInt8]?, limit: Int
  ) throws(StorageError) -> VersionDifference {
    guard let versioned = try versioned(name), let new = try version(of: name)?.number else {
      return VersionDifference(changes: [], last: nil)
    }
    if let old {
      return try versioned.difference(
        in: versioned.layers(from: old, below: new), to: new, prefix, after: after, limit: limit)
    }
    let range = KeyRange(prefix: prefix, after: after)
    let added = try digests(in: versioned.keyspace, ranges: [(range.lower, range.upper)], limit: limit)
    return VersionDifference(
      changes: added.map { .init(key: $0.key, old: nil, new: $0) },
      last: added.count < limit ? nil : added.last?.key)
  }
}

extension VersionReader {
  /// Compares the records of layers with the entries of a later version.
  fileprivate func difference(
    in layers: UndoLayers, to newer: VersionNumber, _ prefix: [UInt8], after: [UInt8]?, limit: Int
  ) throws(StorageError) -> VersionDifference {
    let range = KeyRange(prefix: prefix, after: after)
    let page = try layers.page(
      from: range.lower, below: range.upper, limit: min(limit, UndoLayers.pageRecords))
    let records = page.records.prefix(limit)
    let cursor = DigestCursor(reads(of: newer), keyspace)
    var hash = SHA256()
    var changes: [VersionDifference.Change] = []
    for (key, record) in records {
      var change = VersionDifference.Change(key: key, old: record.digestRecord(of: key, using: &hash))
      try cursor.forEach(from: key, to: key + [0]) { _, found in
        change.new = DigestRecord(key: key, digest: found.digest, valueBytes: found.valueBytes)
        return false
      }
      if change.old != change.new { changes.append(change) }
    }
    let isLast = page.next == nil && records.count == page.records.count
    return VersionDifference(changes: changes, last: isLast ? nil : records.last?.key)
  }
}

extension KeyRange {
  /// The keys that have a prefix and follow `last`.
  fileprivate init(prefix: [UInt8], after last: [UInt8]?) {
    let lower: [UInt8] = last.flatMap { KeyOrder.precedes($0, prefix) ? nil : $0 + [0] } ?? prefix
    self.init(from: lower, to: prefix.allSatisfy { $0 == .max } ? nil : StoreKey.end(of: prefix))
  }
}
