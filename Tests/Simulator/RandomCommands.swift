import StreamDiffCore

/// Commands for a replica in a simulation: often about the same few keys and sessions, and often refused.
struct RandomCommands {
  static let sessions = (1...4).map { SessionID(high: 0, low: $0) }
  private let names = ["one", "two", "three"].compactMap { KeyspaceName($0) }

  /// - Parameters:
  ///   - model: the state after all commands so far.
  ///   - count: how many entries came before.
  ///   - time: the group's time.
  ///   - level: the feature level that the replica has applied.
  func next(
    after model: ModelState, count: Int, time: LogTime, level: FeatureLevel, using random: inout SeededRandom
  ) throws -> Command {
    let name = names[random.below(names.count)]
    let session = Self.sessions[random.below(Self.sessions.count)]
    let known = model.sessions.records[session]
    switch random.below(24) {
    case 0: return .seal(name)
    case 1: return .createKeyspace(name, random.oneIn(2) ? .plain : .directory)
    case 2:
      let writes = random.oneIn(2) ? WriterRequest(name, writer: "\(session)") : nil
      return .openSession(SessionOpening(session, resumes: random.oneIn(2), writes: writes))
    case 3:
      return .expireSessions(
        SessionExpiry(
          now: time, idleSince: time - .milliseconds(900),
          usedBefore: LogIndex(UInt64(count + random.below(4))),
          forgetBefore: time - .milliseconds(1800)))
    case 4: return .leave(WriterLeave(name, session: session, fence: known?.fence ?? .zero))
    case 5 where random.oneIn(3):
      guard level >= .drop else { return .featureLevel(.drop) }
      // Sometimes with an id that is out of date.
      return .dropKeyspace(name, id: random.oneIn(4) ? 1 : model.keyspaces[name]?.id ?? 1)
    case 19...:
      return try RandomControls(keyspace: names[2], sessions: Self.sessions).next(
        after: model.controls, level: level, using: &random)
    default: break
    }
    let operations = try EncodedOperations(
      operations(on: model.keyspaces[name]?.values ?? [:], using: &random))
    guard random.below(5) >= 3 else {
      return .operations(OperationBatch(keyspace: name, kind: .plain, operations: operations))
    }
    // Operations that were sent before, completely or in part; the next ones; or, rarely, some after a gap.
    let next = (known?.lastOrdinal.rawValue ?? 0) + 2
    let first = max(1, next - min(next, UInt64(random.below(6))))
    var batch = OperationBatch(
      keyspace: name, kind: .plain, session: session, firstOrdinal: Ordinal(first),
      fence: known?.fence ?? .zero, operations: operations)
    if level >= .control, model.controls.mirror(of: name) != nil {
      batch.mirrorPosition = MirrorPosition(index: LogIndex(UInt64(count)), time: 0)
    }
    return .operations(batch)
  }

  private func operations(on stored: [[UInt8]: [UInt8]], using random: inout SeededRandom) -> [Operation] {
    (0...random.below(5)).map { _ in
      let key = Array("key \(random.below(70))".utf8)
      let expectation: Expectation =
        switch random.below(4) {
        case 0: stored[key].map { .digest(ModelState.digest(key, $0)) } ?? .absent
        case 1: .absent
        default: .any
        }
      let value = [UInt8](repeating: UInt8(random.below(256)), count: random.below(121))
      return Operation(
        key: key, expectation: expectation, change: random.oneIn(4) ? .delete : .put(value: value))
    }
  }
}
