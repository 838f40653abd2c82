import NIOCore
import StreamDiffCore
import StreamDiffStores
import StreamDiffTransport
import StreamDiffWire

/// The paths of calls for a keyspace that a store owns, or whose owner is changing.
extension KeyValueService {
  /// The error for a keyspace that has left the group. Its copy no longer changes, so local reads get the error too.
  func relocation(of name: KeyspaceName?) -> RPCError? {
    guard let name, let record = migrations?.record(of: name), record.isFinished else { return nil }
    return record.refusal(ofCallsTo: name)
  }

  /// Call it on the leader, after a ReadIndex.
  /// - Returns: `false` if the caller is to read the group's state.
  func routeToStore(_ request: GetRequest, _ call: UnaryCall) -> Bool {
    guard let migrations, let name = KeyspaceName(request.keyspace) else { return false }
    do {
      try Self.check(key: request.key)
      // Clients ask for this key to learn the kind of a keyspace, so it must not be refused for being outside the prefix.
      if request.key == [0], let record = migrations.record(of: name), !record.isFinished,
        !request.key.starts(with: record.plan.prefix)
      {
        return false
      }
      if try migrations.admitRead(of: request.key, in: name) { return false }
      try migrations.enqueue(call) { [self] in
        do {
          let value = try await migrations.get(request.key, in: name, deadline: call.deadline)
          counters.get.add(1)
          call.respond(GetResponse(value: value, index: replica.applied, kind: .plain).encode())
        } catch {
          fail(call, "Get", error)
        }
      }
    } catch {
      fail(call, "Get", error)
    }
    return true
  }

  /// - Parameter outcome: what the group made of the write; `nil` before it is proposed.
  /// - Returns: whether the migration's router has taken the call.
  func routeToOwner(
    _ operation: Operation, as batch: OperationBatch, after outcome: StateMachine.Outcome?, _ call: UnaryCall,
    response: @escaping @Sendable (LogIndex) -> ByteBuffer
  ) throws -> Bool {
    guard let migrations else { return false }
    switch outcome {
    case nil:
      guard let record = migrations.record(of: batch.keyspace), record.writeRoute != .group else {
        return false
      }
    case .refused(.migrating): break
    // The session's previous write may be held.
    case .refused(.gap) where migrations.record(of: batch.keyspace) != nil: break
    default: return false
    }
    try migrations.enqueue(call, session: batch.session) { [self] in
      do {
        let result = try await migrations.write(operation, as: batch, deadline: call.deadline)
        call.respond(response(try Self.index(of: result, batch.firstOrdinal)))
      } catch {
        fail(call, operation.change == .delete ? "Delete" : "Put", error)
      }
    }
    return true
  }

  /// Sends the pages of a scan for as long as an ordered store owns the keyspace. Call it after a ReadIndex.
  /// - Returns: what is left to read from the group.
  func scanStore(_ request: ScanRequest, of name: KeyspaceName, to stream: ServerStream, onPage: () -> Void)
    async throws -> ScanRequest?
  {
    if let moved = relocation(of: name) { throw moved }
    guard !request.isLocal, let migrations, migrations.record(of: name)?.owner == .store else {
      return request
    }
    var rest = request
    var cursor = StoreCursor.snapshot(after: request.after)
    while true {
      guard
        let page = try await migrations.page(
          of: name, prefix: request.prefix, from: cursor, deadline: stream.deadline)
      else { return rest }
      let entries = page.records.compactMap { record in
        record.value.map { ScanResponse.Entry(key: record.key, value: request.keysOnly ? [] : $0) }
      }.prefix(rest.limit == 0 ? .max : Int(clamping: rest.limit))
      try await send(entries, to: stream)
      onPage()
      guard let next = page.next, rest.limit == 0 || entries.count < rest.limit else { return nil }
      if rest.limit > 0 { rest.limit -= .init(entries.count) }
      rest.after = entries.last?.key ?? rest.after
      cursor = next
    }
  }

  private func send(_ entries: ArraySlice<ScanResponse.Entry>, to stream: ServerStream) async throws {
    var rest = entries
    repeat {
      var bytes = 0
      let fitting = rest.prefix { entry in
        bytes += entry.key.count + entry.value.count
        return bytes <= Self.pageBytes
      }
      let page = Array(rest.prefix(max(1, fitting.count)))
      rest = rest.dropFirst(page.count)
      try await stream.reserveSpace(for: Self.longestPage)
      try await stream.send(ScanResponse(entries: page, index: replica.applied, kind: .plain).encode())
    } while !rest.isEmpty
  }
}
