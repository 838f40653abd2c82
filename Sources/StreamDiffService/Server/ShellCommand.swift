import CLinux
import Glibc
import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// A command that runs in a session of its own. It has no terminal, so a prompt fails instead of waiting.
package final class ShellCommand: Sendable {
  /// `POSIX_SPAWN_SETSID`, which glibc declares only under `_GNU_SOURCE`.
  private static let newSession: Int32 = 0x80

  /// The time between SIGTERM and SIGKILL. It fits into the 10 s that Docker gives a container to stop.
  private static let terminationGrace = Duration.seconds(5)
  private static let pollInterval = Duration.milliseconds(10)
  /// The number of commands that have received SIGTERM and have not ended yet.
  private static let terminating = AsyncCondition(0)

  private struct State {
    /// `nil` until the first process has been reaped.
    var result: Result<Void, ClientFailure>?
    var killTime: ContinuousClock.Instant?
    /// From then on the id may belong to other processes.
    var isOver = false
  }

  /// The id of the first process, and of the group.
  private let process: pid_t
  private let state = Mutex(State())

  /// Runs a command in /bin/sh, with its output on standard error.
  package convenience init(_ command: String, variables: [String]) throws(ClientFailure) {
    try self.init(
      arguments: ["/usr/bin/env"] + variables + ["/bin/sh", "-c", command], output: STDERR_FILENO)
  }

  /// Runs the program at the path in the first argument, with both of its output streams on `output`.
  package init(arguments words: [String], output: CInt) throws(ClientFailure) {
    var actions = posix_spawn_file_actions_t()
    posix_spawn_file_actions_init(&actions)
    defer { posix_spawn_file_actions_destroy(&actions) }
    posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0)
    posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO)
    posix_spawn_file_actions_adddup2(&actions, output, STDERR_FILENO)
    streamdiff_spawn_close_from(&actions, STDERR_FILENO + 1)

    // The server ignores and blocks signals, which a child would inherit.
    var attributes = posix_spawnattr_t()
    posix_spawnattr_init(&attributes)
    defer { posix_spawnattr_destroy(&attributes) }
    var signals = sigset_t()
    sigemptyset(&signals)
    posix_spawnattr_setsigmask(&attributes, &signals)
    sigfillset(&signals)
    posix_spawnattr_setsigdefault(&attributes, &signals)
    posix_spawnattr_setflags(
      &attributes, Int16(Self.newSession | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF))

    let arguments: [UnsafeMutablePointer<CChar>?] = words.map { strdup($0) } + [nil]
    defer { for argument in arguments { free(argument) } }
    var id: pid_t = 0
    let code = posix_spawn(&id, words[0], &actions, &attributes, arguments, environ)
    guard code == 0 else {
      throw ClientFailure(.failed, "cannot start it: \(String(cString: strerror(code)))")
    }
    process = id
  }

  /// Waits for the commands that have received SIGTERM, but not for one that even SIGKILL cannot end. Call it before exiting.
  package static func finishTerminations() async {
    guard terminating.withLock({ $0 > 0 }) else { return }
    _ = try? await withDeadline(.now + terminationGrace + .seconds(1)) {
      try await terminating.waitUnlessCancelled { $0 == 0 ? true : nil }
    }
  }

  /// Cancellation sends SIGTERM to the process group, waits until the group is empty, and kills what outlasts the grace.
  /// - Parameter endsGroupOnFailure: also ends the processes that a failed command leaves behind.
  package func wait(endsGroupOnFailure: Bool = false) async throws {
    // A task of its own is not cancelled, so it reaps a killed process too.
    let reaper = Task {
      while true {
        if let result = state.withLock({ poll(&$0, endsGroupOnFailure) }) { return try result.get() }
        try await Task.sleep(for: Self.pollInterval)
      }
    }
    try await withTaskCancellationHandler {
      try await reaper.value
    } onCancel: {
      state.withLock { terminate(&$0) }
    }
    // A trap may exit with 0, although the command has not done its work.
    try Task.checkCancellation()
  }

  private func terminate(_ state: inout State) {
    guard !state.isOver, state.killTime == nil else { return }
    state.killTime = .now + Self.terminationGrace
    Self.terminating.update { $0 += 1 }
    kill(-process, SIGTERM)
    kill(-process, SIGCONT)
  }

  private func poll(_ state: inout State, _ endsGroupOnFailure: Bool) -> Result<Void, ClientFailure>? {
    state.result = state.result ?? reap()
    if endsGroupOnFailure, case .failure = state.result { terminate(&state) }
    // The shell may be gone while a script that it has started still cleans up.
    if let killTime = state.killTime, kill(-process, 0) == 0 {
      guard killTime <= .now else { return nil }
      kill(-process, SIGKILL)
    }
    guard let result = state.result else { return nil }
    state.isOver = true
    if state.killTime != nil { Self.terminating.update { $0 -= 1 } }
    return result
  }

  private func reap() -> Result<Void, ClientFailure>? {
    var status: Int32 = 0
    switch waitpid(process, &status, WNOHANG) {
    case 0: return nil
    case -1: return .failure(ClientFailure(.failed, "its exit status is lost"))
    case _ where status == 0: return .success(())
    default:
      let end = status & 0x7f == 0 ? "exit code \(status >> 8)" : "signal \(status & 0x7f)"
      return .failure(ClientFailure(.failed, end))
    }
  }
}
