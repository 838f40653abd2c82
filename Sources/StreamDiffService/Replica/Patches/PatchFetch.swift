import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// One call that fetches a patch from the leader, for a thread that polls it.
///
/// This lets a group encode each patch once. The member accepts the patch only if it has the header that the member has
/// computed itself, and encodes it after all if the leader cannot.
final class PatchFetch: Sendable {
  /// Calls the leader, and passes on its replies. It throws if this member leads.
  typealias Leader =
    @Sendable (PatchRequest, _ receive: @Sendable (PatchReply) async throws -> Void) async throws -> Void

  struct Answer: Sendable {
    /// `nil` if the patch does not pay.
    let patch: RootPatch?
  }

  enum Status: Sendable {
    case running(steps: UInt64, RootPatchProgress)
    /// Without an answer, the leader has no patch for another reason or has failed.
    case done(Answer?)
  }

  private struct State {
    var spool: PatchSpool
    /// Without its data.
    var last = PatchReply()
    var lastProgress = ContinuousClock.now
    var end: Result<Void, any Error>?
  }

  /// The paths that a request can leave out.
  static let maximumOmittedBytes: Int = 256 << 10
  /// How long a leader may make no progress while a receiver waits.
  private static let stallTime: Duration = .seconds(20)

  private let request: PatchRequest
  private let header: RootPatchHeader
  private let sample: ChangeSample
  private let state: Mutex<State>
  private let bell: Doorbell = Doorbell()
  private let task: Mutex<Task<Void, Never>?> = Mutex(nil)

  /// - Parameter encoder: has computed the header that the patch must have.
  init(
    _ request: PatchRequest, from leader: @escaping Leader, into spool: PatchSpool,
    like encoder: RootPatchEncoder
  ) {
    (self.request, header, sample) = (request, encoder.header, encoder.sample)
    state = Mutex(State(spool: spool))
    let started = Task {
      var end = Result<Void, any Error>.success(())
      do {
        try await leader(request) { reply in try await FileThreads.run { () throws in try self.take(reply) } }
      } catch { end = .failure(error) }
      self.state.withLock { [end] in $0.end = end }
      self.bell.ring()
    }
    task.withLock { $0 = started }
  }

  func cancel() { task.withLock { $0.take() }?.cancel() }

  /// Blocks until the call ends, or for this time.
  func poll(for time: Duration) -> Status {
    bell.wait(for: time)
    return state.withLock { state in
      switch state.end {
      case .success?: .done(try? answer(state))
      case .failure(let error)?:
        .done((error as? RPCError)?.status.code == .outOfRange ? Answer(patch: nil) : nil)
      case nil where request.isAwaited && .now - state.lastProgress > Self.stallTime: .done(nil)
      case nil: .running(steps: state.last.steps &+ UInt64(state.spool.byteCount), state.last.progress)
      }
    }
  }

  private func take(_ reply: PatchReply) throws {
    try state.withLock { state in
      if reply.steps != state.last.steps || !reply.data.isEmpty { state.lastProgress = .now }
      state.last = reply
      state.last.data = []
      if !reply.data.isEmpty { try state.spool.append(reply.data) }
    }
  }

  /// Receivers verify each frame, and the root. This only keeps a patch that was damaged on the way out of the cache.
  private func answer(_ state: State) throws -> Answer? {
    let patch = state.spool.finish(header, sample: sample)
    guard patch.byteCount == state.last.progress.output, patch.checksum == state.last.checksum,
      try patch.read(count: RootPatchHeader.byteCount) == header.encoded
    else { return nil }
    return Answer(patch: patch)
  }
}
