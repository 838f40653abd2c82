package import StreamDiffCore

/// Content that finds its due keys without reading all of its deadlines.
package protocol DueKeyIndex {
  /// At most `limit` keys whose deadlines are `now` or earlier. Blocks.
  func indexedDueKeys(at now: KeyDeadline, limit: Int) throws -> [[UInt8]]
}

extension SyncContent {
  /// `nil` if no key has a deadline.
  package var deadlineSummary: DeadlineSummary? {
    guard let tree = deadlines?.tree, tree.count > 0 else { return nil }
    return DeadlineSummary(root: tree.root, count: tree.count)
  }

  /// The deadline of each key, which may be in any order. Blocks.
  package func deadlines(of keys: [[UInt8]]) throws -> [KeyDeadline?] {
    try deadlines?.valuesAsDeadlines(of: keys) ?? keys.map { _ in nil }
  }

  /// How many of the keys have a deadline that has passed. Deletion guards do not count these. Blocks.
  package func countDue(among keys: [[UInt8]], at now: KeyDeadline) throws -> Int {
    try deadlines(of: keys).count { $0.isDue(at: now) }
  }

  /// At most `limit` keys whose deadlines are `now` or earlier. Blocks.
  func dueKeys(at now: KeyDeadline, limit: Int = .max) throws -> [[UInt8]] {
    guard let deadlines else { return [] }
    if let index = self as? any DueKeyIndex { return try index.indexedDueKeys(at: now, limit: limit) }
    var due: [[UInt8]] = []
    try deadlines.forEachPage { page in
      let keys = page.map(\.key)
      try deadlines.readValues(of: keys) { index, value in
        if try KeyDeadline(value: value) <= now, due.count < limit { due.append(keys[index]) }
      }
    }
    return due
  }

  /// Visits all records in key order. Blocks.
  package func forEachPage(_ visit: ([DigestRecord]) throws -> Void) throws {
    var next: [UInt8] = []
    while true {
      var page: [DigestRecord] = []
      try readRecords(from: next, to: nil, limit: SyncLimits.recordsPerRead, into: &page)
      guard let last = page.last else { return }
      try visit(page)
      next = last.key + [0]
    }
  }

  /// Those of the keys that this content has, in key order and each once. Blocks.
  func existing(among keys: [[UInt8]]) throws -> [[UInt8]] {
    // Neighbouring keys share a read, and a lone key does not cost much.
    let pageSize = 32
    var rest = keys.sorted { KeyOrder.precedes($0, $1) }[...]
    var found: [[UInt8]] = []
    while let first = rest.first, let last = rest.last {
      var page: [DigestRecord] = []
      try readRecords(from: first, to: last + [0], limit: pageSize, into: &page)
      for record in page {
        rest = rest.drop { KeyOrder.precedes($0, record.key) }
        guard rest.first == record.key else { continue }
        found.append(record.key)
        rest = rest.drop { $0 == record.key }
      }
      if page.count < pageSize { break }
    }
    return found
  }
}

extension SyncSource {
  /// For a source that is the `deadlines` of another. Blocks.
  func valuesAsDeadlines(of keys: [[UInt8]]) throws -> [KeyDeadline?] {
    let present = try existing(among: keys)
    var found: [[UInt8]: KeyDeadline] = [:]
    if !present.isEmpty {
      try readValues(of: present) { index, value in found[present[index]] = try KeyDeadline(value: value) }
    }
    return keys.map { found[$0] }
  }
}

extension KeyDeadline {
  /// Decodes a value of `SyncContent.deadlines`.
  init(value: RawSpan) throws(SyncLocalError) {
    guard let deadline = KeyDeadline(bytes: value.withUnsafeBytes { Array($0) }) else {
      throw SyncLocalError(.sourceFailed, "a key has an invalid deadline")
    }
    self = deadline
  }
}
