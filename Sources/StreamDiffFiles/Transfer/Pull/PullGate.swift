import StreamDiffCore
import Synchronization

/// Keeps a pull from writing to its destination until it has the deletion guard's `Clearance`.
///
/// Before `open`, it offers the destination as it was scanned, and refuses operations.
final class PullGate: SyncSink {
  private enum Stage {
    case closed
    /// The sink has not begun a session yet.
    case open
    case writing
  }

  private let sink: LocalSink
  private let progress: PullProgress
  private let stage = Mutex(Stage.closed)

  init(_ sink: LocalSink, _ progress: PullProgress) { (self.sink, self.progress) = (sink, progress) }

  var isOpen: Bool { stage.withLock { $0 != .closed } }

  /// A later clearance replaces this one.
  func open(with clearance: Clearance) {
    sink.directory?.admit(clearance)
    stage.withLock { if $0 == .closed { $0 = .open } }
  }

  func content() async throws -> any SyncContent {
    guard isOpen else { return sink.scanned }
    stage.withLock { $0 = .writing }
    return try await sink.target.content()
  }

  func apply(
    _ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void
  ) async throws {
    try await beginWriting()
    try await sink.target.apply(run, done: done)
    progress.add(run)
  }

  func seal() async throws -> any SyncContent {
    try await beginWriting()
    return try await progress.sealing { try await sink.target.seal() }
  }

  private func beginWriting() async throws {
    switch stage.withLock({ $0 }) {
    case .closed: preconditionFailure("a pull writes before its guard has passed")
    case .open: _ = try await content()
    case .writing: break
    }
  }
}
