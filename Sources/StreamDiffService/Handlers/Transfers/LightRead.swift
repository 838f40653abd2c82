import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// A pull or comparison that starts without a slot, and takes one only if it turns out to need it.
///
/// If none is free, the attempt ends before the server's hello, and the call waits and starts again. So a waiting read holds no
/// view, and its client notices only the wait.
struct LightRead: Sendable {
  private struct NeedsSlot: Error {
    let kind: TransferQueue.Kind
  }

  let registry: SyncRegistry
  let number: UInt64
  let hello: Hello
  let call: ServerStream

  /// The kind with which a client's pull or comparison starts.
  static func firstKind(of hello: Hello, on call: ServerStream, readsSnapshot: Bool) -> TransferQueue.Kind {
    if hello.role == .receiver {
      guard !readsSnapshot, hello.pullRequest?.takesSignsOfLife == true else { return .longPull }
    } else if hello.publish != nil {
      // A publisher does not belong to the crowd of its machines.
      return .comparison(crowd(of: hello, on: call, base: hello.root))
    } else if readsSnapshot || VersionRead(call.metadata) == nil {
      return .comparison(crowd(of: hello, on: call))
    }
    return lightKind(of: hello, on: call)
  }

  private static func lightKind(of hello: Hello, on call: ServerStream) -> TransferQueue.Kind {
    .light(crowd(of: hello, on: call, base: hello.pullRequest?.lastRoot ?? hello.root))
  }

  private static func crowd(of hello: Hello, on call: ServerStream, base: Digest? = nil)
    -> TransferQueue.Crowd
  {
    TransferQueue.Crowd(keyspace: hello.keyspace, version: call.metadata[VersionMetadata.name], base: base)
  }

  private var crowd: TransferQueue.Crowd { Self.crowd(of: hello, on: call) }

  /// Repeats `attempt` until it has had the slots that it requires.
  func run<Value>(over transport: ServerSyncTransport, _ attempt: () async throws -> Value) async throws
    -> Value
  {
    while true {
      do { return try await attempt() } catch let need as NeedsSlot {
        let ticket = try registry.requeue(number, as: need.kind)
        if hello.role == .receiver {
          try await registry.wait(for: ticket, on: call) { try await transport.send(.rootPatch([])) }
        } else {
          try await registry.wait(for: ticket, on: call)
        }
      }
    }
  }

  /// - Returns: whether the read has such a slot now.
  func take(_ kind: TransferQueue.Kind) -> Bool { registry.change(number, to: kind) }

  /// Takes a slot, or ends the attempt.
  private func require(_ kind: TransferQueue.Kind) throws {
    guard take(kind) else { throw NeedsSlot(kind: kind) }
  }

  func takeShortSlot() -> Bool { take(.shortPull(crowd)) }

  /// Requires a slot for work that takes much memory, and probably little time.
  func requireShortSlot() throws { try require(.shortPull(crowd)) }

  /// Requires a slot for a pull without patches, unless its client is up to date.
  func admitPull(of tree: MerkleTree, isKnownLarge: Bool) throws {
    guard hello.root != tree.root else { return }
    let isShort = PullCost.isShort(fromBytes: hello.bytes, toBytes: tree.bytes, isKnownLarge: isKnownLarge)
    try require(isShort ? .shortPull(crowd) : .longPull)
  }

  /// Returns the slot of a pull with patches, unless those need one.
  /// - Parameter isRateShared: all pulls take turns at one rate limit, so each further one delays the others.
  func admit(_ patches: [RootPatch], from start: PatchPosition, isRateShared: Bool) throws {
    let remaining = patches.reduce(0) { $0 + $1.byteCount } - Int(start.offset)
    let isShort = remaining <= PullCost.shortBytes
    if isRateShared, !isShort { return try require(.longPull) }
    let memory = patches.filter { $0.file == nil }.reduce(0) { $0 + $1.byteCount }
    guard registry.pin(start.patches, bytes: memory, for: number) else {
      return try require(isShort ? .shortPull(crowd) : .longPull)
    }
    _ = take(Self.lightKind(of: hello, on: call))
  }

  /// Requires a slot for a comparison, unless the server's hello is all that its client needs.
  func admitComparison(with tree: MerkleTree, over transport: inout ServerSyncTransport) throws {
    let asksOnlyForRoot = hello.entries == 0 && !hello.expandsRoot
    guard asksOnlyForRoot || hello.root == tree.root else { return try require(.comparison(crowd)) }
    transport.admitRequest = {
      guard take(.comparison(crowd)) else { throw registry.refusal }
    }
  }
}
