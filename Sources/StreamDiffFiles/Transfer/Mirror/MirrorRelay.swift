import NIOCore
import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Passes messages between the leaders of a mirror's source and target. It neither decompresses nor stores data, and a slow
/// target slows the source through flow control.
final class MirrorRelay: Sendable {
  /// The source index that the target had when the calls began.
  let position: LogIndex
  /// `nil` if the target's release is not supported. The caller must not call `run` then.
  let attached: MirrorMessage.Attached?
  private let deletions: MirrorDeletions?
  private let source: MirrorCall
  private let target: MirrorCall
  private let meter: SyncMeter
  private let isComparing = Atomic(false)
  private let lastOrigin = Mutex<MirrorOrigin?>(nil)
  /// Why the source's messages stopped.
  private let failure = Mutex<(any Error)?>(nil)

  /// Opens both calls, which attaches the target.
  /// - Parameter isAtomic: makes the target versioned. A versioned source does so too.
  init(
    _ start: MirrorMessage.Start, from: StreamDiffClient, to: StreamDiffClient, meter: SyncMeter,
    deletions: MirrorDeletions?, isAtomic: Bool
  ) async throws {
    let source = try await MirrorCall("Send", on: from, side: "source", opening: [.start(start)])
    if case .origin(let origin) = source.greeting {
      guard origin.isComplete(for: start.channel) else {
        throw ClientFailure(.refused, MirrorMessage.refusal(ofOutdated: "the source"))
      }
      try deletions?.check(origin)
      lastOrigin.withLock { $0 = origin }
    }
    let isSourceVersioned = lastOrigin.withLock { $0?.isVersioned == true }
    var method = isAtomic || isSourceVersioned ? "ReceiveAtomically" : "Receive"
    if start.channel != nil { method = "ReceiveChannel" }
    let target = try await MirrorCall(
      method, on: to, side: "target",
      opening: [.start(start), source.greeting])
    guard case .progress(let progress) = target.greeting else {
      throw ClientFailure(.failed, "target: the server did not report its position")
    }
    position = progress.index
    attached = progress.attached
    deletions?.begin(at: progress.attached?.count, dueKeys: progress.attached?.dueKeys ?? 0)
    self.deletions = deletions
    self.source = source
    self.target = target
    self.meter = meter
  }

  /// As of the source's last round.
  var origin: MirrorOrigin? { lastOrigin.withLock { $0 } }

  /// Relays until `onRound` returns a value.
  /// - Parameter onRound: gets no content for a round that a versioned target has not published.
  func run<Value>(onRound: (MirrorMessage.Progress, _ compared: Bool) throws -> Value?) async throws -> Value
  {
    let forwarding = Task { await forwardFromSource() }
    defer {
      forwarding.cancel()
      source.stream.cancel()
      target.stream.cancel()
    }
    do {
      return try await IdleTimeout.run(on: target.stream, progress: { [meter] in meter.progress }) {
        try await source.send(target.greeting.encode())
        while true {
          let (bytes, message) = try await target.next()
          meter.messages.add(1)
          if case .sync(let inner) = message, case .ack? = try? SyncMessage(decoding: inner) {
            meter.appliedOperations.add(1)
          }
          if case .progress(let progress) = message, progress.endsRound,
            let value = try onRound(progress, isComparing.load(ordering: .relaxed))
          {
            return value
          }
          try await source.send(bytes)
        }
      }
    } catch let timeout as RPCError {
      throw ClientFailure(timeout)
    } catch {
      throw failure.withLock { $0 } ?? error
    }
  }

  private func forwardFromSource() async {
    do {
      while true {
        let (bytes, message) = try await source.next()
        meter.messages.add(1)
        if case .sync(let inner) = message, let sent = try? SyncMessage(decoding: inner) {
          meter.count(relayed: sent)
        }
        if case .origin(let origin) = message {
          isComparing.store(origin.compares, ordering: .relaxed)
          lastOrigin.withLock { $0 = origin }
          try deletions?.check(origin)
        }
        try await target.send(bytes)
      }
    } catch {
      failure.withLock { $0 = error }
      target.stream.cancel()
    }
  }
}

/// A call to one of the two groups. Its failures name the side.
private final class MirrorCall: Sendable {
  let stream: ClientStream
  /// The server's first message.
  let greeting: MirrorMessage
  private let side: String
  private let heartbeat: Task<Void, any Error>

  init(_ method: String, on client: StreamDiffClient, side: String, opening: [MirrorMessage]) async throws {
    let opened: (stream: ClientStream, greeting: MirrorMessage)
    do {
      opened = try await client.connection.run { rpc in
        let stream = try await rpc.open(
          StreamDiffClient.path("Mirror/\(method)"), metadata: StreamHeartbeat.metadata)
        return try await IdleTimeout.run(on: stream) {
          for message in opening { try await stream.send(message.encode()) }
          return (stream, try await Self.next(of: stream).message)
        }
      }
    } catch {
      throw Self.failure(error, of: side)
    }
    self.side = side
    stream = opened.stream
    greeting = opened.greeting
    heartbeat = StreamHeartbeat.begin(on: opened.stream)
  }

  deinit {
    heartbeat.cancel()
    stream.cancel()
  }

  func send(_ bytes: ByteBuffer) async throws {
    do { try await stream.send(bytes) } catch { throw Self.failure(error, of: side) }
  }

  func next() async throws -> (bytes: ByteBuffer, message: MirrorMessage) {
    do { return try await Self.next(of: stream) } catch { throw Self.failure(error, of: side) }
  }

  private static func next(of stream: ClientStream) async throws -> (
    bytes: ByteBuffer, message: MirrorMessage
  ) {
    guard let bytes = try await StreamHeartbeat.next(of: stream) else {
      throw RPCError(.unavailable, "the server ended the call")
    }
    do { return (bytes, try MirrorMessage(decoding: bytes)) } catch {
      throw SyncProtocolError(.dataLoss, error.detail)
    }
  }

  private static func failure(_ error: any Error, of side: String) -> ClientFailure {
    let failure = ClientFailure(error)
    let rpc = error as? RPCError
    if rpc?.trailers[MirrorMessage.guardTrailer.name] != nil {
      return ClientFailure(
        .refused, "target: \(failure.detail); --delete-anyway allows it", reason: .tooManyDeletions)
    }
    if failure.isNotVersioned, side == "source" {
      return ClientFailure(
        .refused, "source: the keyspace has no channels: `mirror NAME` without one copies its content")
    }
    return ClientFailure(failure.kind, "\(side): \(failure.detail)", isTransient: failure.isResumable)
  }
}
