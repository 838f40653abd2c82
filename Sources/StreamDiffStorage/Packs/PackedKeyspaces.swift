package import StreamDiffCore

/// Tells which keyspaces of a state can have places, by their ids. An unknown one can.
package struct PackedKeyspaces: Sendable {
  /// The keyspaces without places.
  package private(set) var plain: Set<UInt32> = []
  /// The histories of directories. Only their long values can have places.
  private(set) var histories: Set<UInt32> = []

  init() {}

  package init(_ keyspaces: some Collection<KeyspaceRecord>) {
    let directories = Set(keyspaces.filter { $0.kind == .directory }.map(\.name))
    for keyspace in keyspaces where keyspace.kind != .directory {
      if keyspace.name.historyOwner.map(directories.contains) == true {
        histories.insert(keyspace.id)
      } else {
        plain.insert(keyspace.id)
      }
    }
  }

  /// Knows no keyspace if their records cannot be read.
  init(in reads: any EngineReads) { self.init(((try? StateStore.readKeyspaces(reads)) ?? [:]).values) }

  /// Whether no entry of this range is in a pack.
  /// - Parameter lower: the store key of an entry.
  func haveNoPlace(from lower: UnsafeRawBufferPointer, below upper: [UInt8]) -> Bool {
    guard let keyspace = StoreKey.keyspace(in: lower) else { return false }
    let prefix = StoreKey.prefix(.entries, keyspace)
    guard !KeyOrder.precedes(StoreKey.end(of: prefix), upper) else { return false }
    guard histories.contains(keyspace) else { return plain.contains(keyspace) }
    return !KeyOrder.precedes(prefix + HistoryKey.values, upper)
      || !KeyOrder.precedes(Array(lower), prefix + HistoryKey.valuesEnd)
  }
}
