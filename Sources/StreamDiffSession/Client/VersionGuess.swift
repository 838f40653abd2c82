import StreamDiffCore
import Synchronization

/// Applies `DefaultVersion` to a read without delaying it.
///
/// A call that names no version gets the newest one, which is usually right: the keyspace has no versions, or `stable` names
/// that one. So the read starts at once, and its first answer is checked before the caller sees it. Only an answer with a
/// version needs the log. Once the log has shown `stable`, all calls name that version.
package final class VersionGuess: Sendable {
  private enum Finding {
    case newest
    case stable(VersionPin, isNewest: Bool)
  }

  private struct State {
    /// The log that was asked for beside the first call; its value is `nil` if that failed.
    var earlyLog: Task<VersionLog?, Never>?
    var finding: Finding?
    /// Whether the caller has got an answer, so that its read cannot start again.
    var hasAnswered: Bool = false
    /// Whether an answer had another version. The rest of this run fails too, in case its caller has ignored that error.
    var hasMissed: Bool = false
    /// Whether the server has failed a call that named no version, perhaps for a path that only the newest one lacks.
    var hasFailed: Bool = false
  }

  private let versions: KeyspaceVersions
  private let asksEarly: Bool
  private let state: Mutex<State> = Mutex(State())

  init(about versions: KeyspaceVersions, asksEarly: Bool) {
    self.versions = versions
    self.asksEarly = asksEarly
  }

  /// `nil` unless the log has shown `stable`.
  var pin: VersionPin? {
    guard case .stable(let pin, _)? = state.withLock(\.finding) else { return nil }
    return pin
  }

  /// Called before each call. The log is not read before the first, because a pull may wait long for its destination.
  func callBegins() {
    guard asksEarly else { return }
    state.withLock { state in
      guard state.earlyLog == nil else { return }
      state.earlyLog = Task { [versions] in try? await versions.log() }
    }
  }

  func unpinnedCallFailed() { state.withLock { $0.hasFailed = true } }

  func cancel() { state.withLock(\.earlyLog)?.cancel() }

  /// Waits for the early log, so that the next call names the right version.
  func awaitEarlyLog() async throws(ClientFailure) {
    guard let task = state.withLock({ $0.finding == nil ? $0.earlyLog : nil }) else { return }
    let log = await withTaskCancellationHandler {
      await task.value
    } onCancel: {
      task.cancel()
    }
    if let log { try decide(by: log) }
  }

  /// - Parameter served: the version that an answer shows; `nil` for a keyspace without versions.
  func check(_ served: UInt64?) async throws(ClientFailure) {
    if served != nil { try await decide() }
    let isRight = pin.map { $0.version.number == served } ?? true
    let isAccepted = state.withLock { state in
      if !isRight { state.hasMissed = true }
      if !state.hasMissed { state.hasAnswered = true }
      return !state.hasMissed
    }
    guard !isAccepted else { return }
    throw ClientFailure(.failed, "\(versions.keyspace) got another version while it was read: try again")
  }

  /// Whether a read has failed because it began with the newest version. It then has to start again.
  /// - Throws: `.refused` if `stable` was removed.
  func wasWrong() async throws(ClientFailure) -> Bool {
    let seen = state.withLock { $0 }
    guard !seen.hasAnswered, !Task.isCancelled else { return false }
    if state.withLock({ exchange(&$0.hasMissed, with: false) }) { return true }
    guard seen.hasFailed else { return false }
    try await awaitEarlyLog()
    if seen.earlyLog == nil, let log = try? await versions.log() { try decide(by: log) }
    guard case .stable(_, let isNewest)? = state.withLock(\.finding) else { return false }
    return !isNewest
  }

  private func decide() async throws(ClientFailure) {
    try await awaitEarlyLog()
    guard state.withLock({ $0.finding == nil }) else { return }
    try decide(by: await versions.log())
  }

  private func decide(by log: VersionLog) throws(ClientFailure) {
    let keyspace = versions.keyspace
    versions.client.versionedKeyspaces.withLock { _ = $0.insert(keyspace) }
    var finding = Finding.newest
    if let stable = try versions.stable(in: log) {
      finding = .stable(stable, isNewest: stable.version == log.head)
    }
    state.withLock { $0.finding = $0.finding ?? finding }
  }
}
