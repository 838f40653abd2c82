import StreamDiffCore

/// The rule for a loss of entries that may be an accident. A backup warns of it, and prunes keep the version before it.
enum KeyspaceLoss {
  /// For how many days the version before a loss stays.
  static let days: UInt64 = 7
  /// How many losses of one keyspace keep their versions at a time.
  static let limit = 8
  /// A smaller keyspace may lose half of its entries without a warning, as a set of locks does all the time.
  private static let notableEntries = 10

  static func isNotable(from old: Int, to new: Int) -> Bool {
    new == 0 ? old > 0 : old >= notableEntries && new * 2 < old
  }

  /// How many keys have passed their deadlines, and so are no loss; none if the deadlines are damaged.
  static func dueKeys(at time: KeyDeadline, in deadlines: () async throws -> RepositoryContent) async throws
    -> Int
  {
    var due = 0
    do {
      try await deadlines().forEachEntry { entries in
        due += entries.count { KeyDeadline(bytes: Array($0.value)).map { $0 <= time } ?? false }
      }
    } catch  where RepositoryError(damageIn: error) != nil {
      return 0
    }
    return due
  }
}
