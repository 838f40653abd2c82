import StreamDiffCore

/// A receiver's rules for deadlines: what it tells the sender about them, and which operations it accepts.
///
/// A mirror's target and a snapshot expire nothing, and report no clock. A round that finds only due keys ends the
/// session successfully, although the roots differ.
struct ReceiverDeadlines: Sendable {
  /// Limits of `SealResult.dueKeys`. The sender treats further keys like those that another client has deleted.
  private static let listedKeys = 32 << 10
  private static let listedBytes = 1 << 20

  private let takesDeadlines: Bool
  /// Whether the content is `NAME@deadlines`.
  private let isIndex: Bool
  /// `nil` unless this side expires keys.
  private let clock: (@Sendable () -> KeyDeadline)?
  /// `nil` unless frontiers mark due keys.
  private let frontierClock: (@Sendable () -> KeyDeadline)?

  init(_ options: ReceiverOptions) {
    takesDeadlines = options.carriesDeadlines
    isIndex = options.keyspace.deadlinesOwner != nil
    clock = options.expiresKeys ? options.clock : nil
    frontierClock = options.marksDueKeys ? options.clock : clock
  }

  /// Completes a message of the receiver's machine.
  /// - Parameters:
  ///   - content: what the message describes.
  ///   - compared: the content at the start of the round.
  func complete(
    _ message: SyncMessage, about content: any SyncContent, compared: any SyncContent, on pool: ReadPool
  ) async throws -> SyncMessage {
    switch message {
    case .hello(var hello):
      hello.deadlines = content.deadlineSummary
      hello.carriesDeadlines = takesDeadlines
      hello.clock = time(for: content)
      return .hello(hello)
    case .frontier(var frontier) where content.deadlines != nil:
      guard let now = frontierClock?() else { return message }
      let keys = (frontier.packedKeys.isEmpty ? frontier.keys : try frontier.unpackedKeys()).map(\.key)
      guard !keys.isEmpty else { return message }
      let deadlines = try await pool.run { try content.deadlines(of: keys) }
      frontier.due = deadlines.indices.filter { deadlines[$0].isDue(at: now) }.map { UInt32($0) }
      return .frontier(frontier)
    case .sealResult(var result):
      result.deadlines = content.deadlineSummary
      result.clock = time(for: content)
      if !result.isEqual, !takesDeadlines, compared.deadlines != nil, let now = clock?() {
        var bytes = 0
        result.dueKeys = try await pool.run { try compared.dueKeys(at: now, limit: Self.listedKeys) }.prefix {
          bytes += $0.count
          return bytes <= Self.listedBytes
        }
      }
      return .sealResult(result)
    default: return message
    }
  }

  private func time(for content: any SyncContent) -> KeyDeadline? {
    takesDeadlines || isIndex || content.deadlines != nil ? clock?() : nil
  }

  /// Checks the deadlines of a run. A put whose deadline has passed on the way becomes a deletion.
  func admit(_ run: OperationRun, from sender: Hello?) throws -> OperationRun {
    let operations = run.operations
    guard operations.hasDeadlines else { return run }
    guard !operations.contains(where: { $0.kind == .delete && $0.deadline != nil }) else {
      throw SyncProtocolError(
        .protocolViolation, "a sender cannot expire keys: it must send a plain deletion")
    }
    guard takesDeadlines, sender?.carriesDeadlines == true else {
      throw SyncProtocolError(.protocolViolation, "a put has a deadline, but this session carries none")
    }
    guard let now = clock?(), operations.contains(where: { $0.deadline.isDue(at: now) }) else { return run }
    let admitted = operations.map { layout in
      let operation = Operation(layout, in: operations.bytes.span)
      return layout.deadline.isDue(at: now)
        ? Operation(key: operation.key, expectation: operation.expectation, change: .delete) : operation
    }
    var replacement = OperationRun(
      firstOrdinal: run.firstOrdinal, operations: try EncodedOperations(admitted))
    replacement.endsPatch = run.endsPatch
    return replacement
  }
}
