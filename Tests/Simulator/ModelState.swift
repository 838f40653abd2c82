import StreamDiffCore
import StreamDiffReplica

/// The state that a replica must have after some log entry: the same rules, implemented again in the simplest way.
struct ModelState: Equatable {
  struct Keyspace: Equatable {
    var id: UInt32
    var kind: KeyspaceKind
    var values: [[UInt8]: [UInt8]] = [:]
  }

  private(set) var keyspaces: [KeyspaceName: Keyspace] = [:]
  private(set) var controls = ControlTable()
  private var created: UInt32 = 0

  /// The result that a command must have.
  enum Expected: Equatable {
    case plain(StateMachine.Outcome)
    case advanced(SessionRecord, operations: Int, conflicts: [Ordinal], skipped: Int)

    func matches(_ outcome: StateMachine.Outcome) -> Bool {
      if case .refused(.control) = outcome { return self == .plain(.refused(.byControlRecord)) }
      guard case .advanced(let advance) = outcome else { return self == .plain(outcome) }
      return self
        == .advanced(
          advance.record, operations: advance.operations, conflicts: advance.conflicts,
          skipped: advance.skipped)
    }
  }

  private enum Decision {
    case refused(StateMachine.Refusal)
    case decided(conflicts: [Ordinal])
  }

  private(set) var sessions = ModelSessions()

  mutating func apply(_ command: Command, at index: LogIndex) -> Expected {
    switch command {
    case .noop: return .plain(.none)
    case .createKeyspace(let name, let kind):
      if let known = keyspaces[name] {
        return .plain(known.kind == kind ? .none : .refused(.wrongKind(name, is: known.kind)))
      }
      create(name, kind)
      return .plain(.none)
    case .seal, .members, .mark, .verdict, .featureLevel: return .plain(.none)
    case .version, .draft: preconditionFailure("this model has no versions")
    case .control(let update): return .plain(apply(update))
    case .migration(let step): return .plain(apply(step, at: index))
    case .dropKeyspace(let name, let id):
      if keyspaces[name]?.id == id {
        guard controls.mirror(of: name) == nil, controls.migration(of: name)?.isFinished != false else {
          return .plain(.refused(.byControlRecord))
        }
        controls[ControlKey(kind: .migration, keyspace: name)] = nil
        keyspaces[name] = nil
        sessions.drop(name, at: index)
      }
      return .plain(.none)
    case .openSession(let opening):
      let mirror = opening.writes.flatMap { controls.mirror(of: $0.keyspace) }
      return .plain(sessions.open(opening, at: index, intoMirror: mirror != nil))
    case .leave(let leave): return .plain(sessions.leave(leave))
    case .expireSessions(let expiry): return .plain(sessions.expire(expiry, at: index))
    case .operations(let batch):
      guard let session = batch.session else {
        switch decide(ofClient: batch, skipping: 0) {
        case .refused(let refusal): return .plain(.refused(refusal))
        case .decided(let conflicts):
          return .plain(.applied(operations: batch.operations.count, conflicts: conflicts))
        }
      }
      switch sessions.admit(batch, of: session, at: index) {
      case .refused(let refusal): return .plain(.refused(refusal))
      case .admitted(let record, let skipped):
        let count = batch.operations.count - skipped
        var conflicts: [Ordinal] = []
        if count > 0 {
          switch decide(ofClient: batch, skipping: skipped) {
          case .refused(let refusal): return .plain(.refused(refusal))
          case .decided(let found): conflicts = found
          }
        }
        if let position = batch.mirrorPosition, var mirror = controls.mirror(of: batch.keyspace),
          mirror.session == session
        {
          mirror.position = position
          controls[ControlKey(kind: .mirror, keyspace: batch.keyspace)] = mirror.encode()
        }
        let after = sessions.decided(record, count: count, conflicts: conflicts, at: index)
        return .advanced(after, operations: count, conflicts: conflicts, skipped: skipped)
      }
    }
  }

  private mutating func apply(_ update: ControlUpdate) -> StateMachine.Outcome {
    let mirrored = update.key.kind == .mirror ? update.key.keyspace : nil
    if let mirrored, update.value != nil, controls.migration(of: mirrored) != nil {
      return .refused(.byControlRecord)
    }
    guard controls[update.key] == update.expected else { return .refused(.controlChanged) }
    let previous = mirrored.flatMap { controls.mirror(of: $0)?.session }
    controls[update.key] = update.value
    if let mirrored, controls.mirror(of: mirrored)?.session != previous {
      sessions.changeMirror(of: mirrored, from: previous)
    }
    return .none
  }

  /// The transitions of the record are the real ones, which CoreTests checks. Their effects on the state are modelled.
  private mutating func apply(_ step: MigrationCommand, at index: LogIndex) -> StateMachine.Outcome {
    let name = step.keyspace
    let key = ControlKey(kind: .migration, keyspace: name)
    if case .start(let record) = step.action {
      guard controls[key] == nil else { return .refused(.controlChanged) }
      guard controls.mirror(of: name) == nil else { return .refused(.byControlRecord) }
      if keyspaces[name] == nil { create(name, .plain) }
      guard keyspaces[name]?.kind == .plain else { return .refused(.wrongKind(name, is: .directory)) }
      controls[key] = record.applying(.claim, of: record.epoch, at: index)?.encode()
      return .none
    }
    guard let next = controls.migration(of: name)?.applying(step.action, of: step.epoch, at: index) else {
      return .refused(.controlChanged)
    }
    switch step.action {
    case .copy(let operations):
      _ = decide(OperationBatch(keyspace: name, kind: .plain, operations: operations), skipping: 0)
      return .applied(operations: operations.count, conflicts: [])
    case .settle(let session, let ordinal, let isConflict):
      var write = OperationBatch(
        keyspace: name, kind: .plain, firstOrdinal: ordinal, operations: Self.oneWrite)
      write.time = step.time
      return sessions.settle(write, of: session, isConflict: isConflict, at: index)
    default:
      controls[key] = next.isFinished && next.owner == .group ? nil : next.encode()
      return .none
    }
  }

  private static let oneWrite = try! EncodedOperations([Operation(key: [0], change: .delete)])

  private mutating func decide(ofClient batch: OperationBatch, skipping skipped: Int) -> Decision {
    if let mirror = controls.mirror(of: batch.keyspace), mirror.session != batch.session {
      return .refused(.byControlRecord)
    }
    if let migration = controls.migration(of: batch.keyspace),
      migration.owner == .store || migration.freeze != nil
    {
      return .refused(.migrating(batch.keyspace))
    }
    return decide(batch, skipping: skipped)
  }

  /// Applies all operations but the first ones.
  private mutating func decide(_ batch: OperationBatch, skipping skipped: Int) -> Decision {
    let operations = batch.operations.dropFirst(skipped).map { Self.read($0, in: batch.operations.bytes) }
    if keyspaces[batch.keyspace] == nil, operations.contains(where: { $0.value != nil }) {
      create(batch.keyspace, batch.kind)
    }
    if let known = keyspaces[batch.keyspace], known.kind != batch.kind {
      return .refused(.wrongKind(batch.keyspace, is: known.kind))
    }
    var conflicts: [Ordinal] = []
    for (index, operation) in operations.enumerated() {
      let stored = keyspaces[batch.keyspace]?.values[operation.key]
      let holds =
        switch operation.expectation {
        case .any: true
        case .absent: stored == nil
        case .digest(let digest): stored.map { Self.digest(operation.key, $0) } == digest
        }
      if holds {
        keyspaces[batch.keyspace]?.values[operation.key] = operation.value
      } else {
        conflicts.append(batch.firstOrdinal + UInt64(skipped + index))
      }
    }
    return .decided(conflicts: conflicts)
  }

  func position(of name: KeyspaceName) -> KeyspacePosition {
    var builder = MerkleTreeBuilder()
    var (count, bytes) = (0, 0)
    for (key, value) in sorted(name) {
      builder.append(key: key, digest: Self.digest(key, value), valueBytes: value.count)
      count += 1
      bytes += key.count + value.count
    }
    return KeyspacePosition(root: builder.finish().root, entries: count, bytes: bytes)
  }

  func sorted(_ name: KeyspaceName) -> [(key: [UInt8], value: [UInt8])] {
    (keyspaces[name]?.values ?? [:]).sorted { $0.key.lexicographicallyPrecedes($1.key) }
      .map { (key: $0.key, value: $0.value) }
  }

  static func digest(_ key: [UInt8], _ value: [UInt8]) -> Digest {
    var hash = SHA256()
    return EntryDigest.of(key: key, value: value, using: &hash)
  }

  private mutating func create(_ name: KeyspaceName, _ kind: KeyspaceKind) {
    created += 1
    keyspaces[name] = Keyspace(id: created, kind: kind)
  }

  private static func read(
    _ layout: OperationLayout, in bytes: [UInt8]
  ) -> (key: [UInt8], expectation: Expectation, value: [UInt8]?) {
    let value = layout.kind == .put ? Array(bytes[layout.value]) : nil
    return (Array(bytes[layout.key]), layout.expectation, value)
  }
}

extension StateMachine.Refusal {
  /// Stands for any refusal by a control record, since the model does not repeat their texts.
  static let byControlRecord = Self.control("")
}
