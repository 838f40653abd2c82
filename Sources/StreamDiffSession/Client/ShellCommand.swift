import CLinux
import Glibc
import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// A command that runs in a session of its own. It has no terminal, so a prompt fails instead of waiting.
/// Only `mayPrompt` makes an exception.
package final class ShellCommand: Sendable {
  /// `POSIX_SPAWN_SETSID`, which glibc declares only under `_GNU_SOURCE`.
  private static let newSession: Int32 = 0x80

  private static let pollInterval = Duration.milliseconds(10)
  /// The number of commands whose termination has begun and is not over.
  private static let terminating = AsyncCondition(0)

  private struct State {
    /// `nil` until the first process has been reaped.
    var result: Result<Void, ClientFailure>?
    /// As `waitpid` has reported it.
    var status: Int32 = 0
    var termination: SessionTermination?
    var terminationStart = ContinuousClock.now
    var survivors: [pid_t] = []
    /// From then on the id may belong to other processes.
    var isOver = false
  }

  /// The id of the first process, of its group and of the session.
  private let process: pid_t
  /// Whether the command runs in this program's process group instead of a session of its own.
  private let sharesTerminal: Bool
  private let state = Mutex(State())

  /// Runs a command in /bin/sh, with both of its output streams on `output`.
  package convenience init(_ command: String, variables: [String], output: CInt = STDERR_FILENO)
    throws(ClientFailure)
  {
    try self.init(arguments: Self.shell(command, variables), output: output)
  }

  /// As `init(_:variables:output:)`, with these bytes as standard input. The command need not read them.
  package convenience init(_ command: String, variables: [String], input bytes: [UInt8]) throws(ClientFailure)
  {
    let closeOnExec: UInt32 = 1
    let input = streamdiff_memory_file("input", closeOnExec)
    defer { if input >= 0 { close(input) } }
    guard input >= 0, pwrite(input, bytes, bytes.count, 0) == bytes.count else {
      throw ClientFailure(.failed, "cannot store its input: \(String(cString: strerror(errno)))")
    }
    try self.init(arguments: Self.shell(command, variables), input: input, output: STDERR_FILENO)
  }

  private static func shell(_ command: String, _ variables: [String]) -> [String] {
    ["/usr/bin/env"] + variables + ["/bin/sh", "-c", command]
  }

  /// Runs the program at the path in the first argument, with both of its output streams on `output`.
  /// - Parameters:
  ///   - input: `nil` for an empty standard input.
  ///   - discardsErrors: sends only the standard output to `output`.
  ///   - mayPrompt: if this program is in the foreground of a terminal, the command shares it, and receives Ctrl-C too.
  ///     Cancellation then kills only the first process.
  package init(
    arguments words: [String], input: CInt? = nil, output: CInt, discardsErrors: Bool = false,
    mayPrompt: Bool = false
  ) throws(ClientFailure) {
    sharesTerminal = mayPrompt && Self.isInForeground
    var actions = posix_spawn_file_actions_t()
    posix_spawn_file_actions_init(&actions)
    defer { posix_spawn_file_actions_destroy(&actions) }
    if let input {
      posix_spawn_file_actions_adddup2(&actions, input, STDIN_FILENO)
    } else {
      posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0)
    }
    posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO)
    if discardsErrors {
      posix_spawn_file_actions_addopen(&actions, STDERR_FILENO, "/dev/null", O_WRONLY, 0)
    } else {
      posix_spawn_file_actions_adddup2(&actions, output, STDERR_FILENO)
    }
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
    let session: Int32 = sharesTerminal ? 0 : Self.newSession
    posix_spawnattr_setflags(&attributes, Int16(session | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF))

    let arguments: [UnsafeMutablePointer<CChar>?] = words.map { strdup($0) } + [nil]
    defer { for argument in arguments { free(argument) } }
    var id: pid_t = 0
    let code = posix_spawn(&id, words[0], &actions, &attributes, arguments, environ)
    guard code == 0 else {
      throw ClientFailure(.failed, "cannot start it: \(String(cString: strerror(code)))")
    }
    process = id
  }

  private static var isInForeground: Bool {
    let terminal = open("/dev/tty", O_RDONLY | O_NONBLOCK | O_CLOEXEC)
    guard terminal >= 0 else { return false }
    defer { close(terminal) }
    return tcgetpgrp(terminal) == getpgrp()
  }

  /// Waits for the commands that are being ended, but not for one that even SIGKILL cannot end. Call it before exiting.
  package static func finishTerminations() async {
    guard terminating.withLock({ $0 > 0 }) else { return }
    _ = try? await withDeadline(.now + SessionTermination.limit + .seconds(1)) {
      try await terminating.waitUnlessCancelled { $0 == 0 ? true : nil }
    }
  }

  /// The processes that even SIGKILL had not ended when `wait` returned.
  package var survivors: [Int32] { state.withLock { $0.survivors } }

  /// Whether the shell has ended with 127, its exit code for a program that it did not find.
  package var isNotFound: Bool { state.withLock { $0.status >> 8 == 127 } }

  /// Cancellation ends every process of the command's session, and waits for that as `SessionTermination` decides.
  /// - Parameters:
  ///   - endsSessionOnFailure: also ends the processes that a failed command leaves behind.
  ///   - killsAtOnce: cancellation leaves the processes no time to clean up.
  package func wait(endsSessionOnFailure: Bool = false, killsAtOnce: Bool = false) async throws {
    // A task of its own is not cancelled, so it reaps a killed process too.
    let reaper = Task {
      while true {
        if let result = state.withLock({ poll(&$0, endsSessionOnFailure) }) { return try result.get() }
        try await Task.sleep(for: Self.pollInterval)
      }
    }
    try await withTaskCancellationHandler {
      try await reaper.value
    } onCancel: {
      state.withLock { terminate(&$0, atOnce: killsAtOnce) }
    }
    // A trap may exit with 0, although the command has not done its work.
    try Task.checkCancellation()
  }

  private func terminate(_ state: inout State, atOnce: Bool = false) {
    guard !state.isOver, state.termination == nil else { return }
    if sharesTerminal {
      if state.result == nil { kill(process, SIGKILL) }
      return
    }
    state.termination = SessionTermination(leader: process)
    state.terminationStart = atOnce ? .now - SessionTermination.grace : .now
    Self.terminating.update { $0 += 1 }
  }

  /// - Returns: `nil` until the command is over.
  private func poll(_ state: inout State, _ endsSessionOnFailure: Bool) -> Result<Void, ClientFailure>? {
    if state.result == nil { state.result = reap(&state.status) }
    if endsSessionOnFailure, case .failure = state.result { terminate(&state) }
    let elapsed = state.terminationStart.duration(to: .now)
    let isReaped = state.result != nil
    switch state.termination?.step(census(isReaped: isReaped), elapsed: elapsed) {
    case nil: state.isOver = isReaped
    case .terminate(let groups):
      for group in groups { kill(-group, SIGTERM) }
      for group in groups { kill(-group, SIGCONT) }
    case .wait: break
    case .kill(let groups):
      for group in groups { kill(-group, SIGKILL) }
    case .finish(let survivors):
      state.survivors = survivors
      state.isOver = true
      if !isReaped { reapLater() }
      Self.terminating.update { $0 -= 1 }
    }
    guard state.isOver else { return nil }
    return state.result ?? .failure(ClientFailure(.failed, "SIGKILL did not end it"))
  }

  /// Without a usable `/proc`, the census knows only of the first process group.
  private func census(isReaped: Bool) -> SessionCensus {
    guard ProcFileSystem.showsOwnNamespace else {
      let isRunning = !isReaped || kill(-process, 0) == 0
      return SessionCensus(listing: { isRunning ? [process] : [] }, examining: { .running(group: $0) })
    }
    return SessionCensus {
      // The newest processes are the likeliest to end soon. `hidepid` may hide the first one.
      (ProcFileSystem.numbers(in: "/proc") ?? []).reversed() + [process]
    } examining: {
      $0 == process && !isReaped ? .running(group: process) : examine($0)
    }
  }

  private func examine(_ id: pid_t) -> SessionCensus.Finding {
    let session = getsid(id)
    guard session == process else { return session < 0 && errno == ESRCH ? .gone : .outside }
    let group = getpgid(id)
    guard group > 1 else { return .gone }
    // A process whose main thread has exited looks like a zombie, although its other threads run.
    let statistics = ProcFileSystem.statistics(of: "\(id)")
    let isZombie = statistics[.state] == "Z" && statistics[.threads] == "1"
    return isZombie ? .zombie(group: group) : .running(group: group)
  }

  /// Keeps a first process that has outlasted its termination from staying a zombie.
  private func reapLater() {
    Task {
      var status: Int32 = 0
      while reap(&status) == nil, (try? await Task.sleep(for: .seconds(1))) != nil {}
    }
  }

  private func reap(_ status: inout Int32) -> Result<Void, ClientFailure>? {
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
