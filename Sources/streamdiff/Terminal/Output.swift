import Glibc
import StreamDiffCore
import StreamDiffService

/// Unbuffered standard output and standard error: what was printed is written, however the command ends.
enum Output {
  static func print(_ text: String) { write(Array((text + "\n").utf8)) }

  static func write(_ bytes: [UInt8]) { write(bytes, to: STDOUT_FILENO) }

  static func complain(_ text: String) { write(Array("streamdiff: \(text)\n".utf8), to: STDERR_FILENO) }

  /// Warns that setuid and setgid bits are not transferred.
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

/// A JSON value, for `--json`.
enum JSON: ExpressibleByStringLiteral, ExpressibleByIntegerLiteral {
  case string(String)
  case number(Int)
  case decimal(Double)
  case bool(Bool)
  case null
  case array([JSON])
  case object([(String, JSON)])

  init(stringLiteral text: String) { self = .string(text) }
  init(integerLiteral number: Int) { self = .number(number) }
  /// A key or path: text if it is UTF-8, otherwise escaped text and a second member with the bytes in base64.
  static func key(_ bytes: [UInt8], named name: String = "key") -> [(String, JSON)] {
    if let text = String(validating: bytes, as: UTF8.self) { return [(name, .string(text))] }
    return [(name, .string(printable(bytes))), ("\(name)_base64", .string(Base64.encode(bytes)))]
  }

  /// An entry that a push or a pull left as it was, and why.
  static func skipped(_ path: [UInt8], _ reason: String) -> JSON {
    .object(key(path, named: "path") + [("reason", .string(reason))])
  }

  static func number(_ number: UInt64) -> JSON { .number(Int(clamping: number)) }

  var text: String {
    switch self {
    case .string(let text): JSONText.string(text)
    case .number(let number): "\(number)"
    case .decimal(let number): number.isFinite ? fixed(number, digits: 6) : "null"
    case .bool(let isTrue): isTrue ? "true" : "false"
    case .null: "null"
    case .array(let items): "[\(items.map(\.text).joined(separator: ","))]"
    case .object(let members):
      "{\(members.map { "\(JSONText.string($0)):\($1.text)" }.joined(separator: ","))}"
    }
  }
}

/// Formats a number with `digits` digits after the decimal point.
func fixed(_ number: Double, digits: Int) -> String {
  var scale: Double = 1
  for _ in 0..<digits { scale *= 10 }
  let scaled = Int((abs(number) * scale).rounded())
  let fraction = String(scaled % Int(scale))
  let sign = number < 0 && scaled > 0 ? "-" : ""
  guard digits > 0 else { return "\(sign)\(scaled)" }
  return "\(sign)\(scaled / Int(scale)).\(String(repeating: "0", count: digits - fraction.count))\(fraction)"
}

/// Formats bytes in units of 1024, as tunables take them: "64MiB", "12.3MiB".
func readable(binary bytes: some BinaryInteger) -> String {
  var amount = Double(bytes)
  var units = ["KiB", "MiB", "GiB"][...]
  var unit = "B"
  while amount >= 1024, let next = units.popFirst() { (amount, unit) = (amount / 1024, next) }
  return "\(fixed(amount, digits: amount == amount.rounded() ? 0 : 1))\(unit)"
}

/// Formats bytes in units of 1000: "127.1 MB".
func readable(bytes: some BinaryInteger) -> String {
  var amount = Double(bytes)
  for unit in ["B", "kB", "MB", "GB"] {
    if amount < 1000 { return unit == "B" ? "\(Int(amount)) B" : "\(fixed(amount, digits: 1)) \(unit)" }
    amount /= 1000
  }
  return "\(fixed(amount, digits: 1)) TB"
}
