import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// The paths of calls for a keyspace that a store owns, or whose owner is changing.
///
/// After a migration into a store has finished, calls get FAILED_PRECONDITION with the trailer `streamdiff-moved:
/// STORE`, although `pull` still reads the last copy.
extension KeyValueService {
  /// Checks an admitted linearizable Get against its keyspace's migration, and forwards it if the store is its source.
  /// - Returns: `false` if the caller is to read the group's state.
  func routeToStore(_ request: GetRequest, from source: ReadPolicy.Source, _ call: UnaryCall) -> Bool {
    guard let migrations, let name = KeyspaceName(request.keyspace), let record = migrations.record(of: name)
    else { return false }
    // Clients ask for this key to learn the kind of a keyspace, so it must not be refused for being outside the prefix.
    if request.key == [0], !request.key.starts(with: record.plan.prefix) { return false }
    do {
      try Self.check(key: request.key)
      try migrations.admitRead(of: request.key, in: name, record)
      if source == .state, !migrations.mayBeDue(request.key, in: name, record) { return false }
      try migrations.enqueue(call) { [self] in
        do {
          let found = try await migrations.get(request.key, in: name, deadline: call.deadline)
          counters.get.add(1)
          var response = request.response(value: found.value, index: replica.applied, kind: .plain)
          response.deadline = found.deadline
          call.respond(response.encode())
        } catch {
          fail(call, "Get", error)
        }
      }
    } catch {
      fail(call, "Get", error)
    }
    return true
  }

  /// Refuses a change of deadlines that the keyspace's migration cannot carry.
  func admitDeadlines(in name: KeyspaceName) throws {
    guard let record = migrations?.record(of: name), let reason = record.plan.refusal(ofNewDeadlineIn: name)
    else { return }
    if let refusal = record.refusal(ofCallsTo: name) { throw refusal }
    throw GRPCStatus(.failedPrecondition, reason)
  }

  func isOwnedByStore(_ name: KeyspaceName) -> Bool { migrations?.record(of: name)?.owner == .store }

  /// The key's value and deadline at its owner. The group's copy of a store may lag.
  /// - Throws: also if the keyspace cannot have deadlines.
  func currentEntry(of key: [UInt8], in name: KeyspaceName, _ call: UnaryCall) async throws -> (
    value: [UInt8]?, deadline: KeyDeadline?
  ) {
    try await replica.waitUntilCurrent()
    if let migrations, migrations.record(of: name) != nil {
      return try await migrations.get(key, in: name, deadline: call.deadline)
    }
    return try await pool.run { [replica] in
      let view = try replica.view()
      if let refusal = view.refusal(ofDeadlinesIn: name) { throw SyncProtocolError(refusal) }
      let value = try view.keyspace(named: name).flatMap { try view.get(key, in: $0) }
      return (value, try view.deadline(of: key, in: name))
    }
  }

  /// - Parameter outcome: what the group made of the write; `nil` before it is proposed.
  /// - Returns: whether the migration's router has taken the call.
  func routeToOwner(
    _ operation: Operation, as batch: OperationBatch, after outcome: StateMachine.Outcome?, _ call: UnaryCall,
    _ method: WriteTarget.Method, completion: @escaping @Sendable (WriteResult) throws -> Void
  ) throws -> Bool {
    guard let migrations else { return false }
    let name = batch.keyspace.deadlinesOwner ?? batch.keyspace
    switch outcome {
    case nil:
      guard let record = migrations.record(of: name) else { return false }
      let dependsOnKey = name != batch.keyspace || operation.expectation != .any
      guard
        record.writeRoute != .group || (dependsOnKey && migrations.mayBeDue(operation.key, in: name, record))
      else {
        return false
      }
    case .refused(.migrating): break
    // The session's previous write may be held.
    case .refused(.gap) where migrations.record(of: name) != nil: break
    case .refused(.sessionUnknown) where migrations.record(of: name)?.plan.movesDeadlines == true: break
    default: return false
    }
    try migrations.enqueue(call, session: batch.session) { [self] in
      do {
        let result = try await migrations.write(operation, as: batch, deadline: call.deadline)
        try completion(result)
      } catch {
        fail(call, method.rawValue, error)
      }
    }
    return true
  }
}
