public import StreamDiffCore
import Synchronization

/// What a session keeps from one connection to the next.
public final class ResumeState: Sendable {
  private struct State {
    var id: SessionID
    var hasBegun = false
    var lastSequence: UInt64 = 0
    var acknowledged = Ordinal.zero
    var progress: UInt64 = 0
    var chunkSize = ChunkSizeBackoff()
    var hasMetStoredDamage: Bool = false
    var writesDraft = false
    var published: PublishedVersion?
  }

  private let state: Mutex<State>
  private let verificationFailures = Count()

  public init(_ id: SessionID) { state = Mutex(State(id: id)) }

  public var id: SessionID { state.withLock { $0.id } }

  /// Operations acknowledged, or applied here, so far: tells whether an attempt made progress.
  public var progress: UInt64 { state.withLock { $0.progress } }

  /// Whether a receiver has opened the session.
  var hasBegun: Bool { state.withLock { $0.hasBegun } }
  func begin() { state.withLock { $0.hasBegun = true } }

  /// Sequence number of the last chunk sent.
  var lastSequence: UInt64 { state.withLock { $0.lastSequence } }
  func sent(_ sequence: UInt64) { state.withLock { $0.lastSequence = sequence } }

  /// The last operation that the receiver has acknowledged.
  var acknowledged: Ordinal { state.withLock { $0.acknowledged } }

  func acknowledged(through ordinal: Ordinal) {
    state.withLock { state in
      guard ordinal > state.acknowledged else { return }
      state.progress += ordinal - state.acknowledged
      state.acknowledged = ordinal
    }
  }

  package func applied(_ operations: Int) { state.withLock { $0.progress += UInt64(operations) } }

  /// Notes that an attempt has ended at damage on the server's disk. Each further attempt sends the start of the same file again,
  /// which is no progress.
  func metStoredDamage(progressBefore earlier: UInt64) {
    state.withLock { if exchange(&$0.hasMetStoredDamage, with: true) { $0.progress = earlier } }
  }

  /// Begins a new session in place of one that the receiver no longer knows.
  public func restart(as id: SessionID) {
    state.withLock { state in
      let (progress, chunkSize) = (state.progress, state.chunkSize)
      state = State(id: id)
      (state.progress, state.chunkSize) = (progress, chunkSize)
    }
  }

  // MARK: Versions

  /// Whether the receiver is a versioned keyspace.
  package var writesDraft: Bool { state.withLock { $0.writesDraft } }
  package var published: PublishedVersion? { state.withLock { $0.published } }

  /// Records a version that was published after the session, not by its receiver.
  package func note(_ version: PublishedVersion) { state.withLock { $0.published = version } }

  func noteVersion(in message: SyncMessage) {
    switch message {
    case .hello(let hello):
      state.withLock { state in
        state.writesDraft = hello.draft != nil
        state.published = hello.published
      }
    case .sealResult(let result): state.withLock { $0.published = result.published }
    default: break
    }
  }

  // MARK: Deltas

  /// Notes that an attempt ended because a checksum or digest did not match.
  func verificationFailed() { verificationFailures.add(1) }

  /// A second attempt has a new salt and new signatures, which cures a collision or a changed base. If that one fails
  /// too, values travel whole.
  var allowsDeltas: Bool { verificationFailures.value < 2 }

  // MARK: Chunk size

  /// Plain bytes that a chunk may have after larger ones did not arrive; `nil` where that has not happened.
  var chunkLimit: Int? { state.withLock { $0.chunkSize.limit } }

  /// Notes that the handshake is done and the receiver's progress is known: chunks may be sent.
  func connectionBegan() { state.withLock { $0.chunkSize.begin(progress: $0.progress) } }

  /// Notes that a chunk of so many plain bytes is sent, or awaited.
  func sending(chunk bytes: Int) { state.withLock { $0.chunkSize.sends(bytes) } }

  /// Notes that so many plain bytes have arrived.
  /// - Returns: whether larger chunks may be tried now.
  @discardableResult
  func arrived(_ bytes: Int) -> Bool {
    state.withLock { state in
      let before = state.chunkSize.limit
      state.chunkSize.gotThrough(bytes)
      return state.chunkSize.limit != before
    }
  }
}
