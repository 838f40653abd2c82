import Glibc
import StreamDiffCore
import StreamDiffService
import Synchronization

/// A pipe that passes a command's output on to standard error, and keeps its last line.
final class ErrorRelay: Sendable {
  private static let pollInterval: Duration = .milliseconds(10)
  /// For the processes that a command has left behind. Closing the pipe would end them at their next write.
  private static let idleInterval: Duration = .seconds(1)
  /// What a pipe holds, so that one read takes all that a command has written before its end.
  private static let bufferBytes: Int = 64 << 10
  /// A check that leaves a process behind on every run would otherwise use up the file descriptors.
  private static let maximumIdleRelays: Int = 64
  private static let idleRelays: Atomic<Int> = Atomic(0)

  private struct Lines {
    var last: [UInt8] = []
    /// The start of the line that has not ended yet.
    var open: [UInt8] = []
  }

  /// The command writes here. Call `closeInput` once it has started.
  let input: CInt
  private let output: CInt
  private let lines: Mutex<Lines> = Mutex(Lines())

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

  /// The start of the last line that is not empty.
  var lastLine: String {
    lines.withLock { String(decoding: $0.open.isEmpty ? $0.last : $0.open, as: UTF8.self) }
  }

  /// Passes the output on while `body` waits for the command.
  func relaying<Value>(during body: () async throws -> Value) async rethrows -> Value {
    let relay = Task { await self.relay(every: Self.pollInterval) }
    defer {
      relay.cancel()
      if drain() { relayInBackground() }
    }
    return try await body()
  }

  /// Beyond the limit, the pipe closes instead.
  private func relayInBackground() {
    let count = Self.idleRelays.add(1, ordering: .relaxed).newValue
    Task {
      if count <= Self.maximumIdleRelays { await self.relay(every: Self.idleInterval) }
      Self.idleRelays.subtract(1, ordering: .relaxed)
    }
  }

  private func relay(every interval: Duration) async {
    repeat {
      do { try await Task.sleep(for: interval) } catch { return }
    } while drain()
  }

  /// - Returns: `false` once all writers have closed the pipe, and it is empty.
  private func drain() -> Bool {
    lines.withLock { lines in
      var count = 0
      var code: CInt = 0
      let bytes = [UInt8](unsafeUninitializedCapacity: Self.bufferBytes) { buffer, initialized in
        count = read(output, buffer.baseAddress, buffer.count)
        code = errno
        initialized = max(0, count)
      }
      guard count > 0 else { return count < 0 && (code == EAGAIN || code == EINTR) }
      Output.note(String(decoding: bytes, as: UTF8.self))
      for byte in bytes {
        if byte == UInt8(ascii: "\n") || byte == UInt8(ascii: "\r") {
          if !lines.open.isEmpty { lines.last = exchange(&lines.open, with: []) }
        } else if lines.open.count < RolloutLimits.checkOutputBytes {
          lines.open.append(byte)
        }
      }
      return true
    }
  }
}
