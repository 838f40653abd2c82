import Glibc
import Logging
import StreamDiffService
import Synchronization

/// Writes each log event to standard error as one line of JSON.
struct JSONLogHandler: LogHandler {
  /// Keeps long lines of different threads apart.
  private static let writing = Mutex(())

  let label: String
  var logLevel = Logger.Level.info
  var metadata = Logger.Metadata()

  subscript(metadataKey key: String) -> Logger.Metadata.Value? {
    get { metadata[key] }
    set { metadata[key] = newValue }
  }

  func log(event: LogEvent) {
    var fields = metadata.merging(event.metadata ?? [:]) { $1 }
    if let error = event.error { fields["error"] = "\(error)" }
    write("\(event.message)", level: event.level.rawValue, fields.map { ($0.key, .string("\($0.value)")) })
  }

  func write(_ message: String, level: String, _ fields: [(String, JSON)] = []) {
    var members: [(String, JSON)] = [
      ("time", .string(Self.timestamp)), ("level", .string(level)), ("logger", .string(label)),
      ("message", .string(message)),
    ]
    if !fields.isEmpty { members.append(("fields", .object(fields.sorted { $0.0 < $1.0 }))) }
    let line = JSON.object(members).text + "\n"
    Self.writing.withLock { _ in Output.note(line) }
  }

  /// RFC 3339, in UTC, with milliseconds.
  private static var timestamp: String {
    var now = timespec()
    clock_gettime(CLOCK_REALTIME, &now)
    var parts = tm()
    gmtime_r(&now.tv_sec, &parts)
    var text = [CChar](repeating: 0, count: 64)
    let count = strftime(&text, 64, "%FT%T", &parts)
    let seconds = String(decoding: text.prefix(count).map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
    return "\(seconds).\(String(1000 + now.tv_nsec / 1_000_000).dropFirst())Z"
  }
}
