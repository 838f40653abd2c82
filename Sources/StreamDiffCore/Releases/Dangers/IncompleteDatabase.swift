/// A SQLite database whose file may not be a whole copy of it.
package struct IncompleteDatabase: Sendable {
  package enum Flaw: Sendable {
    /// Its write-ahead log holds commits that the file lacks.
    case lacksCommits
    /// Its write-ahead log could not be judged.
    case mayLackCommits
    /// It has a hot journal, so the file may hold half a transaction.
    case inTransaction
  }

  package let path: [UInt8]
  package let flaw: Flaw
  /// Whether the source includes the write-ahead log.
  package var hasLog: Bool = false
  /// Whether the log may belong to an earlier database of that name.
  package var mayBeReplaced: Bool = false

  package init(path: [UInt8], flaw: Flaw) {
    self.path = path
    self.flaw = flaw
  }
}
