import CLinux
import Glibc
import StreamDiffCore
import StreamDiffSync

/// The `credential_process` of a profile. Its command and both of its outputs may hold secrets, so no error quotes them.
package struct CredentialProcess: Equatable, Sendable {
  private let command: String
  /// Names the setting in messages.
  let source: String

  /// - Parameter profile: how messages name the profile.
  package init(_ command: String, of profile: String) {
    (self.command, source) = (command, "the credential_process of \(profile)")
  }

  /// The words of the command that may name its program or a file that it reads.
  var paths: [String] {
    command.split { $0.isWhitespace || "\"'=<".contains($0) }.filter { $0.contains("/") }.map(String.init)
  }

  /// Runs the command in /bin/sh, without input. A timeout or cancellation kills it.
  package func run(timeout: Duration = StorageLimits.credentialProcessTimeout) async throws
    -> IssuedCredentials
  {
    let (process, pipe) = try start()
    var (output, status, hasEnded) = ([UInt8](), Int32(0), false)
    defer {
      close(pipe)
      if !hasEnded {
        kill(getpgid(process) == process ? -process : process, SIGKILL)
        while waitpid(process, nil, 0) < 0, errno == EINTR {}
      }
    }
    let deadline = ContinuousClock.now + timeout
    // The end of the pipe is no signal, because the command may leave an agent behind that keeps it open.
    while true {
      let reaped = waitpid(process, &status, WNOHANG)
      hasEnded = reaped != 0
      guard reaped >= 0 else { throw failure("ended, and its exit status is lost") }
      try drain(pipe, into: &output)
      if hasEnded { break }
      guard .now < deadline else {
        throw ObjectStoreError(
          .transient, "\(source) has not finished in \(TimeSpan(timeout)); check that it waits for no input")
      }
      try await Task.sleep(for: .milliseconds(10))
    }
    guard status == 0 else {
      let end = status & 0x7f == 0 ? "exit code \(status >> 8)" : "signal \(status & 0x7f)"
      throw failure("ended with \(end)" + (status >> 8 == 127 ? ", because the shell did not find it" : ""))
    }
    do { return try IssuedCredentials(processOutput: output) } catch {
      throw failure("printed output that \(error.reason)")
    }
  }

  private func drain(_ pipe: CInt, into output: inout [UInt8]) throws(ObjectStoreError) {
    var buffer = [UInt8](repeating: 0, count: 4096)
    while case let count = read(pipe, &buffer, 4096), count > 0 {
      output += buffer[..<count]
      guard output.count <= StorageLimits.credentialBytes else {
        throw failure("printed more than \(StorageLimits.credentialBytes) bytes")
      }
    }
  }

  /// - Returns: the process, and its standard output, which does not block.
  private func start() throws(ObjectStoreError) -> (process: pid_t, output: CInt) {
    var ends: [CInt] = [-1, -1]
    guard pipe(&ends) == 0 else { throw cannotStart(errno) }
    defer { close(ends[1]) }
    _ = fcntl(ends[0], F_SETFL, O_NONBLOCK)

    var actions = posix_spawn_file_actions_t()
    posix_spawn_file_actions_init(&actions)
    defer { posix_spawn_file_actions_destroy(&actions) }
    posix_spawn_file_actions_adddup2(&actions, ends[1], STDOUT_FILENO)
    posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0)
    posix_spawn_file_actions_addopen(&actions, STDERR_FILENO, "/dev/null", O_WRONLY, 0)
    streamdiff_spawn_close_from(&actions, STDERR_FILENO + 1)

    // The child would inherit the signals that this program ignores and blocks.
    var (attributes, signals) = (posix_spawnattr_t(), sigset_t())
    posix_spawnattr_init(&attributes)
    defer { posix_spawnattr_destroy(&attributes) }
    sigemptyset(&signals)
    posix_spawnattr_setsigmask(&attributes, &signals)
    sigfillset(&signals)
    posix_spawnattr_setsigdefault(&attributes, &signals)
    // A group of its own lets a timeout kill the command's children too. At a terminal, it would keep the command from
    // prompting, and from receiving Ctrl-C.
    let group = Self.isInForeground ? 0 : POSIX_SPAWN_SETPGROUP
    posix_spawnattr_setflags(
      &attributes, Int16(group | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF))

    let words = ["/bin/sh", "-c", command]
    let arguments: [UnsafeMutablePointer<CChar>?] = words.map { strdup($0) } + [nil]
    defer { for argument in arguments { free(argument) } }
    var process: pid_t = 0
    let code = posix_spawn(&process, words[0], &actions, &attributes, arguments, environ)
    guard code == 0 else {
      close(ends[0])
      throw cannotStart(code)
    }
    return (process, ends[0])
  }

  private static var isInForeground: Bool {
    let terminal = open("/dev/tty", O_RDONLY | O_NONBLOCK | O_CLOEXEC)
    guard terminal >= 0 else { return false }
    defer { close(terminal) }
    return tcgetpgrp(terminal) == getpgrp()
  }

  private func cannotStart(_ number: Int32) -> ObjectStoreError {
    ObjectStoreError(.failed, "cannot start \(source): \(String(cString: strerror(number)))")
  }

  private func failure(_ problem: String) -> ObjectStoreError {
    ObjectStoreError(.denied, "\(source) \(problem); run that command yourself to see its messages")
  }
}
