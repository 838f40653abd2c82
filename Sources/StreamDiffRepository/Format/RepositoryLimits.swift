import StreamDiffCore

/// The size limits of a repository's objects. Readers refuse what exceeds them, so they are part of the format.
package enum RepositoryLimits {
  /// Small enough for a single PUT, so that no upload needs several parts.
  package static let objectBytes: Int = 16 << 20
  /// Listed and retired versions together: a week of one version every 10 seconds.
  package static let versions = 1 << 16
  /// Holds `versions` entries of the largest size.
  package static let headBytes = 6 << 20
  package static let tags = 1 << 10
  /// The body of the object `ledger`, which stays below `objectBytes` in its envelope.
  static let ledgerBytes: Int = 15 << 20
  /// The writers that may compete for one head.
  static let ledgerProposals: Int = 16
  /// The ledgers of all keyspaces in all backups. The object holds them at least twice.
  static let backedUpLedgerBytes: Int = 4 << 20
  static let formerKeys: Int = 1 << 10
  package static let messageBytes = 1 << 10
  package static let keyspaces = 1 << 16
  /// Layers of one keyspace. A lookup searches all of them.
  package static let layers = 64
  /// Patches of one keyspace.
  package static let patches = 64
  /// The size of each part of a patch or of a layer's table.
  package static let partBytes = 8 << 20
  package static let patchParts = 1 << 10
  /// A table takes 38 bytes for each block of values, so these parts describe over a terabyte.
  static let tableParts = 32
  /// A block ends with the value that takes it to this size.
  package static let blockBytes = 256 << 10
  static let largestBlockBytes = blockBytes + Limits.valueBytes
  /// A page of an index ends with the entry that takes it to this size.
  static let pageBytes = 32 << 10
  static let largestPageBytes = pageBytes + Limits.keyBytes + 64
  /// A pack ends at the latest with the block that takes it to this size before compression.
  static let packBytes = 8 << 20
  /// Counts, sizes, times and generations. Sums of a few thousand cannot overflow.
  package static let number = 1 << 50
}
