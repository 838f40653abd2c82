import Glibc
import Logging
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// Replaces the binary of a running server. The process ID stays, so supervisors and containers see no restart.
///
/// Different releases meet here, so the two variables, `--probe` and its answer must stay compatible.
///
/// The server probes the new binary with its own flags, and keeps serving if that fails. Otherwise it lets long calls
/// finish, hands over its leadership, drains, and executes the binary. Its ports stay open, so up to
/// `net.core.somaxconn` new connections wait in the kernel. As in a restart, the hooks run, counters begin at zero, and
/// snapshot leases end.
///
/// A flag that the new binary lacks makes the probe fail, so the operator must remove it and restart the server.
/// SIGTERM during an upgrade stops the server, and a second SIGUSR2 may be ignored.
struct InPlaceUpgrade {
  /// What `serve --probe` prints before its version. Exit code 0 alone would let any program pass.
  static let probeAnswer = "probe ok version="
  private static let probeTimeout = Duration.seconds(30)
  /// NAME=DESCRIPTOR,…
  private static let listenersVariable = "STREAMDIFF_UPGRADE_LISTENERS"
  private static let pathVariable = "STREAMDIFF_UPGRADE_PATH"

  /// Where the next binary is expected.
  let path: String
  /// Whether an upgrade started this binary.
  let isSuccessor: Bool

  /// Takes over what the previous binary left, and hides it from child processes.
  init() {
    func take(_ name: String) -> String? {
      defer { unsetenv(name) }
      return getenv(name).map { String(cString: $0) }
    }
    var listeners: [String: CInt] = [:]
    for item in take(Self.listenersVariable)?.split(separator: ",") ?? [] {
      let parts = item.split(separator: "=")
      if parts.count == 2 { listeners[String(parts[0])] = CInt(parts[1]) }
    }
    ListeningSockets.shared.keep(inheriting: listeners)
    isSuccessor = !listeners.isEmpty
    path = take(Self.pathVariable) ?? Executable.startPath()
  }

  /// Runs the new binary with this server's arguments and `--probe`.
  /// - Throws: why it cannot take over, with the start of its output.
  func probe() async throws -> (binary: Executable, version: String) {
    let binary = Executable(path)
    var ends: [CInt] = [0, 0]
    guard pipe(&ends) == 0 else { throw ClientFailure(.failed, "pipe: \(String(cString: strerror(errno)))") }
    defer { for end in ends { close(end) } }
    // Output that does not fit is lost; neither side waits for the other.
    for end in ends { _ = fcntl(end, F_SETFL, O_NONBLOCK) }

    var failure: String?
    do {
      let probe = try ShellCommand(
        arguments: [path] + CommandLine.arguments.dropFirst() + ["--probe"], output: ends[1])
      let ended: Void? = try await withDeadline(.now + Self.probeTimeout) { try await probe.wait() }
      if ended == nil { failure = "no answer within \(TimeSpan(Self.probeTimeout))" }
    } catch {
      failure = ClientFailure(error).detail
    }

    var buffer = [UInt8](repeating: 0, count: 64 << 10)
    let count = read(ends[0], &buffer, buffer.count)
    let lines = buffer.prefix(max(0, count)).split(separator: UInt8(ascii: "\n")).map {
      printable($0.prefix(400))
    }
    guard failure == nil, let answer = lines.last(where: { $0.hasPrefix(Self.probeAnswer) }) else {
      let reasons = [failure ?? "it is not a StreamDiff server"] + lines.prefix(3)
      throw ClientFailure(.failed, "the probe of \(path) failed: \(reasons.joined(separator: "; "))")
    }
    return (binary, String(answer.dropFirst(Self.probeAnswer.count)))
  }

  /// Executes the probed binary, or the running one again if that is impossible. The server must have stopped.
  func execute(_ binary: Executable, logger: Logger) throws -> Never {
    let listeners = ListeningSockets.shared.descriptors
    let descriptors = Array(listeners.values)
    let variables = [
      "\(Self.listenersVariable)=\(listeners.map { "\($0.key)=\($0.value)" }.joined(separator: ","))",
      "\(Self.pathVariable)=\(path)",
    ]
    let reason =
      binary.hasChanged
      ? "it changed after its probe" : binary.execute(keeping: descriptors, variables: variables)
    logger.error("upgrade failed, restarting the current binary: cannot execute \(path): \(reason)")
    let last = Executable(Executable.runningPath).execute(keeping: descriptors, variables: variables)
    throw ClientFailure(.failed, "cannot restart after a failed upgrade: \(last)")
  }
}
