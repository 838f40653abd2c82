/// The session that may write a directory keyspace. There is one at a time, so that no session deletes pieces that a
/// file of another session refers to: every file is complete at every log index.
public struct KeyspaceWriter: Hashable, Sendable {
  /// A writer that has been silent for this long loses the keyspace to the next session that requests it. It is long
  /// enough for a client to reconnect, or for a server to restart.
  public static let timeout = Duration.seconds(30)
  /// The maximum length of `name`, in bytes.
  public static let maximumNameBytes = 128

  public var session: SessionID
  /// The log index of the entry that made the session the writer. Once the session's record has another fence, the
  /// keyspace is free.
  public var fence: LogIndex
  /// The writer's name for people; see `WriterText`.
  public var name: String

  public init(session: SessionID, fence: LogIndex, name: String) {
    (self.session, self.fence, self.name) = (session, fence, name)
  }
}

/// A request to become the writer of a directory keyspace, made when a session is opened.
public struct WriterRequest: Hashable, Sendable {
  public var keyspace: KeyspaceName
  /// See `KeyspaceWriter.name`.
  public let writer: String

  /// - Parameter writer: truncated to `KeyspaceWriter.maximumNameBytes`; bytes that are not printable ASCII become "?".
  public init(_ keyspace: KeyspaceName, writer: String) {
    self.keyspace = keyspace
    let bytes = writer.utf8.prefix(KeyspaceWriter.maximumNameBytes)
    self.writer = String(decoding: bytes.map { 0x20..<0x7f ~= $0 ? $0 : UInt8(ascii: "?") }, as: UTF8.self)
  }
}

/// A writer ends its turn before the time-out.
public struct WriterLeave: Hashable, Sendable {
  public var keyspace: KeyspaceName
  public var session: SessionID
  /// See `KeyspaceWriter.fence`. A session that has been opened again since stays the writer.
  public var fence: LogIndex
  /// The time of the proposal.
  public var time = LogTime.zero

  public init(_ keyspace: KeyspaceName, session: SessionID, fence: LogIndex) {
    (self.keyspace, self.session, self.fence) = (keyspace, session, fence)
  }
}

extension SessionTable {
  /// Whether `writer` still excludes other sessions.
  /// - Parameters:
  ///   - record: the record of the writer's session, if it still exists.
  ///   - now: the group's time. `clock` applies where it is later.
  public func isWriting(_ writer: KeyspaceWriter, record: SessionRecord?, now: LogTime = .zero) -> Bool {
    guard let record, record.fence == writer.fence, !isExpired(record.used) else { return false }
    return max(clock, now) < record.used.time + KeyspaceWriter.timeout
  }
}

extension StateMachine {
  /// Makes the session the keyspace's writer, unless another one is active. A writer that timed out is revoked: its
  /// operations in flight are refused.
  func write<T: StateTransaction>(
    _ request: WriterRequest, as id: SessionID, _ table: SessionTable, at index: LogIndex,
    _ transaction: inout T
  ) throws(T.StoreError) -> Refusal? {
    if let refusal = transaction.mirrorRefusal(toChange: request.keyspace) { return refusal }
    if let refusal = try transaction.versionRefusal(toChange: request.keyspace) { return refusal }
    if let writer = try transaction.writer(of: request.keyspace), writer.session != id {
      let record = try transaction.session(writer.session)
      guard !table.isWriting(writer, record: record) else {
        return .busy(request.keyspace, writer: writer.name)
      }
      try revoke(writer, record, &transaction)
    }
    let writer = KeyspaceWriter(session: id, fence: index, name: request.writer)
    try transaction.setWriter(writer, of: request.keyspace)
    return nil
  }

  func leave<T: StateTransaction>(
    _ leave: WriterLeave, _ transaction: inout T
  ) throws(T.StoreError) -> Outcome {
    var table = try transaction.sessionTable()
    table.advance(to: leave.time)
    try transaction.setSessionTable(table)
    if let writer = try transaction.writer(of: leave.keyspace), writer.session == leave.session,
      writer.fence == leave.fence
    {
      try revoke(writer, try transaction.session(writer.session), &transaction)
      try transaction.setWriter(nil, of: leave.keyspace)
    }
    return .none
  }

  private func revoke<T: StateTransaction>(
    _ writer: KeyspaceWriter, _ record: SessionRecord?, _ transaction: inout T
  ) throws(T.StoreError) {
    guard var record, record.fence == writer.fence else { return }
    record.fence = SessionRecord.revoked
    try transaction.put(record)
  }
}
