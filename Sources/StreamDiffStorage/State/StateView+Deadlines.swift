package import StreamDiffCore

extension StateView {
  /// - Returns: `nil` if no key of the keyspace has ever had a deadline.
  package func deadlineIndex(of name: KeyspaceName) -> DeadlineIndex? {
    guard mayHaveDeadlines(name), let deadlines = stored.keyspace(named: name.deadlines),
      let expiries = stored.keyspace(named: name.expiries)
    else { return nil }
    return DeadlineIndex(of: name, deadlines: deadlines, expiries: expiries)
  }

  package func deadline(of key: [UInt8], in name: KeyspaceName) throws(StorageError) -> KeyDeadline? {
    guard let index = deadlineIndex(of: name) else { return nil }
    return try stored.source.deadline(of: key, in: index)
  }

  /// See `EntrySource.expiries(in:from:before:limit:)`.
  package func expiries(in index: DeadlineIndex, from floor: [UInt8], before end: KeyDeadline, limit: Int)
    throws(StorageError) -> [(key: [UInt8], deadline: KeyDeadline)]
  {
    try stored.source.expiries(in: index, from: floor, before: end, limit: limit)
  }

  /// The deadlines of a page's keys, each with the offset of its entry.
  package func deadlines(of page: ScanPage, in name: KeyspaceName) throws(StorageError)
    -> [(offset: Int, deadline: KeyDeadline)]
  {
    guard let index = deadlineIndex(of: name), let first = page.entries.first else { return [] }
    var scanner = EntryScanner(stored.reads, index.deadlines, prefix: [])
    try scanner.seek(first.key)
    var found: [(offset: Int, deadline: KeyDeadline)] = []
    // Every key of the index is also in the keyspace, so one pass merges them.
    for (offset, entry) in page.entries.enumerated() {
      while let key = scanner.key, key.lexicographicallyPrecedes(entry.key) { try scanner.next() }
      guard let key = scanner.key else { break }
      guard key.elementsEqual(entry.key) else { continue }
      guard let deadline = KeyDeadline(bytes: Array(try scanner.value())) else {
        throw stored.source.damage("keyspace \(index.deadlines.name) has an invalid deadline")
      }
      found.append((offset, deadline))
    }
    return found
  }

  /// The root and the number of a keyspace's deadlines. Blocks while it updates their tree.
  package func deadlinePosition(of name: KeyspaceName) throws(StorageError) -> KeyspacePosition {
    guard let index = deadlineIndex(of: name) else { return .empty }
    return try stored.position(of: index.deadlines)
  }
}
