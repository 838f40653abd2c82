import Glibc
import StreamDiffCore
import StreamDiffService
import Synchronization

/// Unbuffered standard output and standard error: what was printed is written, however the command ends.
enum Output {
  /// Set by `serve --log json`, whose standard error must contain nothing else.
  static let complainsInJSON = Atomic(false)

  static func print(_ text: String) { write(Array((text + "\n").utf8)) }

  static func write(_ bytes: [UInt8]) { write(bytes, to: STDOUT_FILENO) }

  static func complain(_ text: String) {
    let text = PathText.display(text)
    guard complainsInJSON.load(ordering: .relaxed) else {
      return ProgressBar.makingRoom { explain("streamdiff: \(text)\n") }
    }
    JSONLogHandler(label: "streamdiff").write(text, level: "error")
  }

  /// Writes a message, and fits it to a terminal that reports its width. Scripts and logs get it on one line.
  static func explain(_ text: String, on descriptor: Int32 = STDERR_FILENO) {
    let fitted = Screen.reportedSize(of: descriptor).map { MessageLayout.wrapped(text, to: $0.columns) }
    write(Array((fitted ?? text).utf8), to: descriptor)
  }

  /// Writes a message to standard output.
  static func say(_ text: String) { explain(text + "\n", on: STDOUT_FILENO) }

  /// Writes to standard error, and adds no line break.
  static func note(_ text: String) { write(Array(text.utf8), to: STDERR_FILENO) }

  static var isTerminal: Bool { isatty(STDERR_FILENO) == 1 }

  private static func write(_ bytes: [UInt8], to descriptor: Int32) {
    var rest = bytes[...]
    while !rest.isEmpty {
      let count = rest.withUnsafeBytes { Glibc.write(descriptor, $0.baseAddress!, $0.count) }
      if count < 0 {
        if errno == EINTR || errno == EAGAIN { continue }
        guard descriptor == STDOUT_FILENO else { return }
        if errno == EPIPE { endUnread() }
        fail(errno)
      }
      rest = rest.dropFirst(count)
    }
  }
}

extension Output {
  /// Ends the process by SIGPIPE, as other programs end when standard output is closed. The transport ignores the signal.
  private static func endUnread() -> Never {
    signal(SIGPIPE, SIG_DFL)
    raise(SIGPIPE)
    exit(128 + SIGPIPE)  // if the parent process blocked the signal
  }

  /// Ends the process: an incomplete result must not look complete.
  private static func fail(_ code: Int32) -> Never {
    complain("writing to standard output: \(String(cString: strerror(code)))")
    exit(1)
  }
}

/// As `readable(unixTime:)`, for a field in which zero means that no time was recorded.
func readable(timestamp: UInt64) -> String {
  timestamp > 0 ? readable(unixTime: timestamp) : "unknown"
}
