import Logging
import StreamDiffCore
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
      ("time", .string(KeyDeadline.now.description)), ("level", .string(level)), ("logger", .string(label)),
      ("message", .string(message)),
    ]
    if !fields.isEmpty { members.append(("fields", .object(fields.sorted { $0.0 < $1.0 }))) }
    let line = JSON.object(members).text + "\n"
    Self.writing.withLock { _ in Output.note(line) }
  }
}
