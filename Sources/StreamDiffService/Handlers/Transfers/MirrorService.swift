import Logging
import NIOCore
import StreamDiffCore
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Mirror`. Its calls count as transfers, and share their limits, tunables and governor.
struct MirrorService: Sendable {
  static let name = "streamdiff.v1.Mirror"

  let replica: Replica
  let reads: ReadGate
  let pool: ReadPool
  let registry: SyncRegistry
  let tuning: ServerTuning
  let governor: SendGovernor
  let snapshots: SnapshotService
  let logger: Logger
  let pendingLosses: AsyncCondition<[KeyspaceName: MirrorHost.PendingLoss]> = AsyncCondition([:])

  private var host: MirrorHost {
    MirrorHost(replica: replica, pool: pool, logger: logger, pendingLosses: pendingLosses) { [snapshots] in
      try await snapshots.create().snapshots[0].manifest.index
    }
  }

  var router: RPCRouter {
    RPCRouter([
      "/\(Self.name)/Send": .stream(send),
      "/\(Self.name)/Receive": .stream { try await receive($0, isAtomic: false) },
      "/\(Self.name)/ReceiveAtomically": .stream { try await receive($0, isAtomic: true) },
      "/\(Self.name)/ReceiveChannel": .stream { try await receive($0, isAtomic: true, movesChannel: true) },
      "/\(Self.name)/Detach": .unary(detach),
    ])
  }

  /// Requires `role` in the keyspace of the call's first message.
  static func rule(_ role: AccessRole) -> AccessRule {
    .byOpening { message in
      guard message.readableBytes > 0 else { return nil }
      let start = try MirrorMessage.Start(opening: message)
      let action = start.channel.map { "mirror \(ChannelReference($0, of: start.keyspace))" }
      return ([Permission(role, in: .keyspace(start.keyspace))], role == .operator ? action : nil)
    }
  }

  @Sendable private func send(_ call: ServerStream) async throws {
    try await serve(call, isSending: true) { start, stream, options in
      let read = ReadCall(.mirror, of: start.keyspace, call.metadata)
      let source = MirrorSource(replica: replica, pool: pool, start: start, stream: stream) {
        try await reads.admitView(read)
      }
      var sending = SenderOptions(options)
      sending.controller.governor = governor
      sending.controller.refusals = tuning.refusals
      try await source.run(sending)
    }
  }

  private func receive(_ call: ServerStream, isAtomic: Bool, movesChannel: Bool = false) async throws {
    try await serve(call, isSending: false) { start, stream, options in
      // The method decides which role the caller needs.
      guard movesChannel == (start.channel != nil) else {
        throw GRPCStatus(.invalidArgument, "ReceiveChannel needs a channel, and the other methods take none")
      }
      let handshake = MirrorHandshake(host: host, start: start, stream: stream, isAtomic: isAtomic)
      try await handshake.run().run(ReceiverOptions(options), pool: pool)
    }
  }

  private func serve(
    _ call: ServerStream, isSending: Bool,
    _ body: @escaping @Sendable (MirrorMessage.Start, MirrorStream, SyncOptions) async throws -> Void
  ) async throws {
    let stream = MirrorStream(call: call)
    let heartbeat = StreamHeartbeat.begin(on: call)
    // A mirror never finishes, so a server that shuts down does not wait for it.
    let shutdown = Task {
      try await call.untilDraining()
      stream.timeout.end(ServerStream.shuttingDown)
    }
    defer {
      heartbeat.cancel()
      shutdown.cancel()
    }
    do {
      let silence = GRPCStatus(.deadlineExceeded, "no message for \(SessionLimits.idle)")
      try await stream.timeout.run(limit: SessionLimits.idle, timeout: silence, on: call) {
        let start = try MirrorMessage.Start(opening: try await StreamHeartbeat.next(of: call) ?? ByteBuffer())
        try await replica.waitForLeader()
        var options = SyncOptions(keyspace: start.keyspace, kind: nil, session: .random())
        let ticket = try registry.add(
          .other, peer: call.peer, keyspace: start.keyspace, isSending: isSending, meter: options.meter,
          timeout: stream.timeout)
        let number = ticket.number
        defer { registry.remove(number) }
        try await registry.wait(for: ticket, on: call)
        options.tuning = tuning.begin(number, peer: call.peer, isSending: isSending)
        defer { tuning.end(number) }
        options.meter.onReport { [advice = tuning.advice, peer = call.peer] in
          advice.note($0, peer: peer, isSending: isSending)
        }
        try await body(start, stream, options)
      }
    } catch {
      let error = error is StorageError ? replica.noting(error) : error
      guard case .tooManyDeletions? = (error as? SyncLocalError)?.code else { throw RPCError(mapping: error) }
      throw RPCError.status(
        GRPCStatus(.failedPrecondition, "\(error)"), trailers: Metadata(fields: [MirrorMessage.guardTrailer]))
    }
  }

  @Sendable private func detach(_ call: UnaryCall) {
    call.respondLater {
      let request = try MirrorMessage.Start(opening: call.request)
      return MirrorMessage.progress(
        try await MirrorDetachment(host: host, request: request, peer: call.peer).run())
    }
  }
}
