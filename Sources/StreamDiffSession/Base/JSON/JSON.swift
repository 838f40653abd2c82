import StreamDiffCore

/// A JSON value, for `--json` and the status page.
package enum JSON: Sendable, ExpressibleByStringLiteral, ExpressibleByIntegerLiteral {
  case string(String)
  case number(Int)
  case decimal(Double)
  case bool(Bool)
  case null
  case array([JSON])
  case object([(String, JSON)])

  package init(stringLiteral text: String) { self = .string(text) }
  package init(integerLiteral number: Int) { self = .number(number) }
  /// A key or path: text if it is UTF-8, otherwise escaped text and a second member with the bytes in base64.
  package static func key(_ bytes: [UInt8], named name: String = "key") -> [(String, JSON)] {
    if let text = String(validating: bytes, as: UTF8.self) { return [(name, .string(text))] }
    return [(name, .string(printable(bytes))), ("\(name)_base64", .string(Base64.encode(bytes)))]
  }

  /// An entry that a push or a pull left as it was, and why.
  package static func skipped(_ path: [UInt8], _ reason: String) -> JSON {
    .object(key(path, named: "path") + [("reason", .string(reason))])
  }

  package static func number(_ number: UInt64) -> JSON { .number(Int(clamping: number)) }

  package var text: String {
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
package func fixed(_ number: Double, digits: Int) -> String {
  var scale: Double = 1
  for _ in 0..<digits { scale *= 10 }
  guard let scaled = Int(exactly: (abs(number) * scale).rounded()) else { return "\(number)" }
  let fraction = String(scaled % Int(scale))
  let sign = number < 0 && scaled > 0 ? "-" : ""
  guard digits > 0 else { return "\(sign)\(scaled)" }
  return "\(sign)\(scaled / Int(scale)).\(String(repeating: "0", count: digits - fraction.count))\(fraction)"
}
