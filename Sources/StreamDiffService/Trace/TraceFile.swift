import Glibc
import NIOPosix
import StreamDiffCore

/// Writes a trace into a file. A thread that may block writes lines soon after they are made; no transfer waits for them.
/// A failure ends the trace behind its last complete line, is reported once, and ends nothing else.
public final class TraceFile: Sendable {
  /// Bytes of lines that wait: over a minute of a session.
  private static let waitingBytes = 1 << 20

  private struct State {
    var waiting: [UInt8] = []
    var isWriting = false
    var isOver = false
  }

  private let path: String
  private let file: OpenFile
  private let refusal: @Sendable (Int) -> String?
  private let onFailure: @Sendable (String) -> Void
  private let onEnd: @Sendable () -> Void
  /// `close` waits here.
  private let state = AsyncCondition(State())

  /// Creates the file, or empties the one that is there.
  /// - Parameters:
  ///   - refusal: returns why so many more bytes may not be written; `nil` where they may.
  ///   - onFailure: called at most once, with the reason why the trace ends before its session.
  ///   - onEnd: called once nothing more is written.
  /// - Throws: `.failed` naming the file and why it cannot be written.
  public init(
    _ path: String, refusal: @escaping @Sendable (Int) -> String? = { _ in nil },
    onFailure: @escaping @Sendable (String) -> Void, onEnd: @escaping @Sendable () -> Void = {}
  ) throws(ClientFailure) {
    let descriptor = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else {
      throw ClientFailure(.failed, "--trace \(path): \(String(cString: strerror(errno)))")
    }
    (self.path, file) = (path, OpenFile(owning: descriptor))
    (self.refusal, self.onFailure, self.onEnd) = (refusal, onFailure, onEnd)
  }

  deinit { onEnd() }

  public var trace: AdaptationTrace { { [self] in append($0.text) } }

  /// Returns when all that was traced is written, or nothing more will be.
  public func close() async { await state.wait { $0.isWriting ? nil : () } }

  private func append(_ line: String) {
    let (isFull, isFirst) = state.withLock { state in
      guard !state.isOver else { return (false, false) }
      guard state.waiting.count + line.utf8.count < Self.waitingBytes else { return (true, false) }
      state.waiting += line.utf8
      state.waiting.append(UInt8(ascii: "\n"))
      return (false, !exchange(&state.isWriting, with: true))
    }
    if isFull { fail("lines come faster than they are written") }
    if isFirst { NIOThreadPool.singleton.submit { _ in self.writeAll() } }
  }

  private func writeAll() {
    while true {
      let bytes = state.update { state in
        if state.waiting.isEmpty { state.isWriting = false }
        return exchange(&state.waiting, with: [])
      }
      guard !bytes.isEmpty else { return }
      if let reason = refusal(bytes.count) {
        fail(reason)
        continue
      }
      write(bytes)
    }
  }

  private func write(_ bytes: [UInt8]) {
    var rest = bytes[...]
    while !rest.isEmpty {
      let count = rest.withUnsafeBytes { Glibc.write(file.descriptor, $0.baseAddress, $0.count) }
      if count < 0 {
        if errno == EINTR { continue }
        let reason = String(cString: strerror(errno))
        truncate(bytes[..<rest.startIndex])
        return fail(reason)
      }
      rest = rest.dropFirst(count)
    }
  }

  /// Removes the beginning of an incomplete line, if the file allows that.
  private func truncate(_ written: ArraySlice<UInt8>) {
    let incomplete = written.reversed().prefix { $0 != UInt8(ascii: "\n") }.count
    let end = lseek(file.descriptor, 0, SEEK_CUR)
    if incomplete > 0, end >= incomplete { _ = ftruncate(file.descriptor, end - incomplete) }
  }

  private func fail(_ reason: String) {
    let isFirst = state.withLock { state in
      state.waiting = []
      return !exchange(&state.isOver, with: true)
    }
    if isFirst { onFailure("the trace \(path) ends here: \(reason)") }
  }
}
