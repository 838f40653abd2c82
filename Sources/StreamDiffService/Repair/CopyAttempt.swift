import NIOCore
package import StreamDiffCore
import StreamDiffReplica
package import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// One attempt to make a copy of a group's state.
///
/// The leader says what the copy has to become. Every member that keeps the state of that moment can send the entries, and only what
/// differs from the copy so far.
///
/// The copy is the next `state-N` directory. It starts from hard links to the old state, and replaces that only when it
/// is checked and flushed. A repair pauses at the disk floor, because the log needs the remaining space.
package struct CopyAttempt: Sendable {
  /// A whole copy, on disk.
  package struct Copy: Sendable {
    package var target: RootReport
    /// Entries that were written or deleted.
    package var changes: UInt64
    /// Bytes on all connections.
    package var (received, sent): (UInt64, UInt64)
  }

  /// Where the copy grows, or has begun to.
  let path: String
  /// The state whose files it begins with.
  let former: StateStore
  let preparation: RepairProgress.Preparation
  let pool: ReadPool
  /// Throws where the disk has no room for more.
  let checkSpace: @Sendable () throws -> Void
  /// Called with the entry after which the group had the state.
  let begins: @Sendable (LogIndex) -> Void
  /// The group whose state is wanted. The leader's address may lead to a restored backup by now.
  var group: GroupID?
  /// Called when the preparation is complete and on disk.
  var prepared: @Sendable () -> Void = {}
  /// Counts the entries that are received.
  let meter = SyncMeter()
  /// Counts the entries that are kept from damaged files.
  let salvaged = Count()

  package init(
    path: String, former: StateStore, preparation: RepairProgress.Preparation, pool: ReadPool,
    checkSpace: @escaping @Sendable () throws -> Void, begins: @escaping @Sendable (LogIndex) -> Void
  ) {
    (self.path, self.former, self.preparation, self.pool) = (path, former, preparation, pool)
    (self.checkSpace, self.begins) = (checkSpace, begins)
  }

  /// - Throws: what the leader, the disk or this machine has against it. What has arrived stays for the next attempt.
  package func run(leader: GroupMember, others: [GroupMember], dialer: Dialer) async throws -> Copy {
    try checkSpace()
    let connection = try await Connection(to: leader, dialer)
    var growing = try await reuseFiles()
    let isTrusted = growing == nil || preparation == .reuse
    if growing == nil { growing = try await salvage() }
    let target = try await describe(to: growing, from: connection)
    begins(target.root.entry.index)
    let store = try await pool.run { [growing] in
      try growing?.open(at: target.root.entry, isTrusted: isTrusted)
    }
    growing = nil
    guard let store else { preconditionFailure("there is a copy") }
    do {
      if !isTrusted {
        _ = try await pool.run { try store.flush() }
        prepared()
      }
      try await pool.run {
        try PackCollector(of: store)?.salvageDamaged { (try? checkSpace()) == nil }
        try checkSpace()
      }
      if let group, let found = store.members?.group, found != group {
        throw ClientFailure(.refused, "\(leader.address) belongs to group \(found), not to \(group)")
      }
      let sources = Sources(members: others, leader: connection, pool: pool)
      // A member may send another state than it should. Then what the leader has decides.
      var isWhole = false
      for onlyLeader in [false, true] where !isWhole {
        for keyspace in store.keyspaces {
          let sink = StateSink(store, keyspace, meter: meter, pool: pool, checkSpace: checkSpace)
          var options = ReceiverOptions(keyspace: keyspace.name, kind: keyspace.kind)
          (options.mark, options.meter) = (target.root.entry.index, meter)
          try await sources.fill(sink, options, onlyLeader: onlyLeader)
        }
        isWhole = try await pool.run { try store.finishCopy(of: target.root) }
      }
      guard isWhole else {
        throw ClientFailure(
          .verification, "the copy differs from its source at entry \(target.root.entry.index.rawValue)")
      }
      let (received, sent) = await sources.bytes
      return Copy(target: target, changes: meter.operations.value, received: received, sent: sent)
    } catch {
      try? await pool.run { try store.close() }
      throw error
    }
  }

  /// Opens what an earlier attempt has left, or else hard links to the files of the former state.
  /// - Returns: `nil` if those files cannot be used.
  private func reuseFiles() async throws -> StateCopy? {
    guard preparation != .salvage else { return nil }
    do {
      return try await pool.run {
        try StateCopy(in: path, beginningWith: former, isTrusted: preparation == .reuse)
      }
    } catch let error as StorageError where error.code != .locked {
      return nil
    }
  }

  /// Starts again in fresh files, with the intact entries of the former state.
  private func salvage() async throws -> StateCopy {
    let copy = try await pool.run {
      try StateStore.remove(path)
      return try StateCopy(in: path, beginningWith: nil)
    }
    let salvage = try await pool.run { try StateSalvage(from: former, into: copy) }
    while let count = try await pool.run({ try salvage.step() }) {
      salvaged.add(count)
      try Task.checkCancellation()
      try checkSpace()
    }
    prepared()
    return copy
  }

  /// Asks the leader what the copy has to become, and brings all records but the entries of keyspaces.
  private func describe(to copy: StateCopy?, from connection: Connection) async throws -> RootReport {
    guard let copy else { preconditionFailure("there is a copy") }
    let stream = try await connection.client.open(CopyService.path)
    try await stream.sendLast(CopyRequest().encode())
    var target: RootReport?
    while let bytes = try await stream.next() {
      let part = try CopyPart(decoding: bytes)
      let isFirst = target == nil
      target = target ?? part.target
      try await pool.run {
        if isFirst { try copy.removeRecords() }
        try copy.add(part.records)
      }
    }
    guard let target else { throw ClientFailure(.failed, "the leader did not say what its state is") }
    return target
  }
}

/// A connection to another member.
private struct Connection: Sendable {
  let node: NodeID
  let client: RPCClient
  let dialer: Dialer

  init(to member: GroupMember, _ dialer: Dialer) async throws {
    guard let address = ServerAddress(member.address) else {
      throw ClientFailure(.failed, ServerAddress.fault(of: member.address))
    }
    node = member.node
    self.dialer = dialer
    // Another member can take over from a frozen source, so give it up sooner than a client would.
    var limits = RPCLimits()
    limits.keepaliveInterval = .seconds(2)
    limits.keepaliveTimeout = .seconds(8)
    client = try await dialer.connect(to: address, limits: limits, redials: true)
  }
}

/// The members that may have the state at a mark. The leader is spared while another one can send it.
private actor Sources {
  private var members: [GroupMember]
  private let leader: Connection
  private let pool: ReadPool
  private var others: [NodeID: Connection] = [:]
  private var lost: (received: UInt64, sent: UInt64) = (0, 0)

  init(members: [GroupMember], leader: Connection, pool: ReadPool) {
    (self.members, self.leader, self.pool) = (members, leader, pool)
  }

  /// Bytes on all connections.
  var bytes: (received: UInt64, sent: UInt64) {
    (others.values.map(\.client) + [leader.client]).reduce(lost) {
      ($0.received + $1.bytesReceived, $0.sent + $1.bytesSent)
    }
  }

  /// Makes a keyspace of a copy equal to that of the first member that can send it.
  /// - Throws: why the leader could not.
  func fill(_ sink: StateSink, _ options: ReceiverOptions, onlyLeader: Bool) async throws {
    func pull(from connection: Connection) async throws {
      _ = try await SyncClient(connection.client, pool: pool).pull(into: sink, options: options)
    }
    for member in onlyLeader ? [] : members {
      do {
        let connection =
          if let known = others[member.node] { known } else {
            try await Connection(to: member, leader.dialer)
          }
        others[member.node] = connection
        return try await pull(from: connection)
      } catch {
        try Task.checkCancellation()
        // No other source helps with a fault of the local disk.
        if error is StorageError { throw error }
        // A member may not have reached the mark yet. Any other failure could cost a timeout for each keyspace.
        if (error as? RPCError)?.status.code != .failedPrecondition { members.removeAll { $0 == member } }
        guard let connection = others.removeValue(forKey: member.node) else { continue }
        lost = (lost.received + connection.client.bytesReceived, lost.sent + connection.client.bytesSent)
      }
    }
    try await pull(from: leader)
  }
}
