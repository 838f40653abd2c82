import CLinux
import Glibc
import Synchronization

/// A command that runs in a session of its own. It has no terminal, so a prompt fails instead of waiting.
package final class ShellCommand: Sendable {
  /// `POSIX_SPAWN_SETSID`, which glibc declares only under `_GNU_SOURCE`.
  private static let newSession: Int32 = 0x80

  /// `nil` once the process has been reaped, since its id may then be reused.
  private let process: Mutex<pid_t?>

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
    process = Mutex(id)
  }

  /// Cancellation kills the process group.
  package func wait() async throws {
    // A task of its own is not cancelled, so it reaps a killed process too.
    let reaper = Task { () throws -> Int32 in
      while true {
        if let status = reap() { return status }
        try await Task.sleep(for: .milliseconds(10))
      }
    }
    let status = try await withTaskCancellationHandler {
      try await reaper.value
    } onCancel: {
      process.withLock { if let id = $0 { kill(-id, SIGKILL) } }
    }
    guard status != 0 else { return }
    throw ClientFailure(.failed, status & 0x7f == 0 ? "exit code \(status >> 8)" : "signal \(status & 0x7f)")
  }

  private func reap() -> Int32? {
    process.withLock { process in
      var status: Int32 = 0
      guard let id = process, waitpid(id, &status, WNOHANG) != 0 else { return nil }
      process = nil
      return status
    }
  }
}
