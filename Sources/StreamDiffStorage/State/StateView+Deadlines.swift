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

  /// The root and the number of a keyspace's deadlines. Blocks while it updates their tree.
  package func deadlinePosition(of name: KeyspaceName) throws(StorageError) -> KeyspacePosition {
    guard let index = deadlineIndex(of: name) else { return .empty }
    return try stored.position(of: index.deadlines)
  }
}
