import Glibc
import StreamDiffCore
import Synchronization

/// A pipe that passes a command's output on to standard error, and keeps the end of it.
final class OutputRelay: Sendable {
  private static let pollInterval: Duration = .milliseconds(10)
  /// What a pipe holds, so that one read takes all that a command has written before its end.
  private static let bufferBytes: Int = 64 << 10

  /// The command writes here. Call `closeInput` once it has started.
  let input: CInt
  private let output: CInt
  private let kept: Mutex<[UInt8]> = Mutex([])
  private let hasLeft: Atomic<Bool> = Atomic(false)

  init() throws(ClientFailure) {
    var ends: [CInt] = [0, 0]
    guard pipe(&ends) == 0 else {
      throw ClientFailure(.failed, "cannot start it: \(String(cString: strerror(errno)))")
    }
    output = ends[0]
    input = ends[1]
    _ = fcntl(output, F_SETFL, O_NONBLOCK)
  }

  deinit { close(output) }

  func closeInput() { close(input) }

  /// The last lines, as a report has them.
  var tail: String { kept.withLock { MachineReport.tail(of: $0) } }

  /// Passes the output on while `body` waits for the command.
  func relaying<Value>(during body: () async throws -> Value) async rethrows -> Value {
    let relay = Task {
      while let count = self.drain(), !Task.isCancelled {
        if count == 0 { try? await Task.sleep(for: Self.pollInterval) } else { await Task.yield() }
      }
    }
    defer {
      relay.cancel()
      if drain() != nil, drain() != nil { leaveToCat() }
    }
    return try await body()
  }

  /// A service that the command has started still writes to the pipe. It may outlive this process, and without a reader
  /// its next write would end it.
  private func leaveToCat() {
    kept.withLock { _ in
      hasLeft.store(true, ordering: .relaxed)
      _ = fcntl(output, F_SETFL, 0)
    }
    let shell = try? ShellCommand(
      arguments: ["/bin/sh", "-c", "cd /; exec 3<&0; cat <&3 &"], input: output, output: STDERR_FILENO)
    Task { try await shell?.wait() }
  }

  /// - Returns: the number of bytes; `nil` if no more will come.
  private func drain() -> Int? {
    kept.withLock { kept in
      guard !hasLeft.load(ordering: .relaxed) else { return nil }
      var bytes = [UInt8](repeating: 0, count: Self.bufferBytes)
      let count = read(output, &bytes, Self.bufferBytes)
      guard count > 0 else { return count < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : nil }
      var rest = bytes[..<count]
      kept = (kept + rest).suffix(Self.bufferBytes)
      while !rest.isEmpty {
        let written = rest.withUnsafeBytes { write(STDERR_FILENO, $0.baseAddress, $0.count) }
        if written < 0, errno != EINTR, errno != EAGAIN { break }
        rest = rest.dropFirst(max(0, written))
      }
      return count
    }
  }
}
