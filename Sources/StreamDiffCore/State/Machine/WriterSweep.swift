/// Decides which writer records a leader removes: those of pushes whose client is gone, and marks without a keyspace.
package struct WriterSweep: Sendable {
  /// The time that a client has to reconnect, or to find a new leader, before another push may take its keyspace. A client that
  /// comes back later still resumes, unless another push holds the keyspace.
  package static let grace = Duration.seconds(2)

  /// When each writer was first seen without a connection.
  private var absentSince: [KeyspaceWriter: Duration] = [:]

  package init() {}

  /// - Parameters:
  ///   - connected: the sessions that have a call on this leader.
  ///   - keepsMark: whether a keyspace exists and can have a mark.
  package mutating func removals(
    from records: WriterRecords, connected: Set<SessionID>, now: Duration, keepsMark: (KeyspaceName) -> Bool
  ) -> [Command] {
    let before = exchange(&absentSince, with: [:])
    var commands: [Command] = []
    for (keyspace, writer) in records.pushes where !connected.contains(writer.session) {
      let since = before[writer] ?? now
      absentSince[writer] = since
      guard now - since >= Self.grace else { continue }
      commands.append(.leave(WriterLeave(keyspace, session: writer.session, fence: writer.fence)))
    }
    // The mark of a first push precedes the operation that creates the keyspace.
    let orphans = records.marks.filter { !keepsMark($0.keyspace) && records.writer(of: $0.keyspace) == nil }
    return commands + orphans.map(\.removal)
  }
}
