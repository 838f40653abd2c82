import StreamDiffCore

/// Reads one JSON object whose values are strings, integers, booleans and short lists of these. The caller takes each
/// member by name, once.
package struct ObjectReader {
  package indirect enum Value {
    case text(String)
    case number(magnitude: UInt64, isNegative: Bool)
    case boolean(Bool)
    case list([Value])
  }

  /// The longest line in bytes. Those that this program writes have a few thousand.
  package static let lineBytes = 64 << 10
  private static let maximumMembers = 128
  /// Includes the values in lists.
  private static let maximumValues = 4096
  private static let maximumTextBytes = 4 << 10
  /// Lists may hold lists, but these no further ones.
  private static let maximumDepth = 2

  private var members: [String: (value: Value, column: Int)] = [:]
  private let end: Int

  package init(_ line: UnsafeRawBufferPointer) throws(JSONProblem) {
    guard line.count <= Self.lineBytes else {
      throw JSONProblem(
        column: Self.lineBytes + 1, reason: "a line of \(line.count) bytes; the limit is \(Self.lineBytes)")
    }
    var scanner = JSONScanner(line)
    var values = 0
    try scanner.expect(UInt8(ascii: "{"), "an object")
    repeat {
      scanner.skipSpace()
      let column = scanner.offset + 1
      let name = try Self.text(&scanner, "member name")
      try scanner.expect(UInt8(ascii: ":"), "a colon")
      scanner.skipSpace()
      let value = (
        value: try Self.value(&scanner, depth: Self.maximumDepth, count: &values), column: scanner.offset
      )
      guard members.updateValue((value.value, column), forKey: name) == nil else {
        throw JSONProblem(column: column, reason: "a second \(printable(name.utf8))")
      }
      guard members.count <= Self.maximumMembers else {
        throw JSONProblem(column: column, reason: "more than \(Self.maximumMembers) members")
      }
      scanner.skipSpace()
    } while scanner.take(UInt8(ascii: ","))
    try scanner.expect(UInt8(ascii: "}"), "a comma or the end of the object")
    scanner.skipSpace()
    guard scanner.isAtEnd else { throw scanner.problem("something after the object") }
    end = line.count
  }

  private static func text(_ scanner: inout JSONScanner, _ what: String) throws(JSONProblem) -> String {
    var buffer: [UInt8] = []
    _ = try scanner.text(&buffer, isBase64: false, limit: maximumTextBytes, what: what)
    return String(decoding: buffer, as: UTF8.self)
  }

  private static func value(
    _ scanner: inout JSONScanner, depth: Int, count: inout Int
  ) throws(JSONProblem) -> Value {
    count += 1
    guard count <= maximumValues else { throw scanner.problem("more than \(maximumValues) values") }
    switch scanner.peek() {
    case UInt8(ascii: "\""): return .text(try text(&scanner, "value"))
    case UInt8(ascii: "t"), UInt8(ascii: "f"): return .boolean(try scanner.boolean())
    case UInt8(ascii: "["):
      guard depth > 0 else { throw scanner.problem("a list too deep") }
      _ = scanner.take(UInt8(ascii: "["))
      var list: [Value] = []
      scanner.skipSpace()
      if scanner.take(UInt8(ascii: "]")) { return .list([]) }
      repeat {
        scanner.skipSpace()
        list.append(try value(&scanner, depth: depth - 1, count: &count))
        scanner.skipSpace()
      } while scanner.take(UInt8(ascii: ","))
      try scanner.expect(UInt8(ascii: "]"), "a comma or the end of the list")
      return .list(list)
    default:
      let number = try scanner.integer()
      return .number(magnitude: number.magnitude, isNegative: number.isNegative)
    }
  }

  // MARK: Taking members

  package func has(_ name: String) -> Bool { members[name] != nil }

  /// Refuses members that were not taken.
  package func finish() throws(JSONProblem) {
    guard let first = members.min(by: { $0.value.column < $1.value.column }) else { return }
    throw JSONProblem(
      column: first.value.column, reason: "the member \(printable(first.key.utf8)) does not belong here")
  }

  private mutating func take(_ name: String) throws(JSONProblem) -> (value: Value, column: Int) {
    guard let member = members.removeValue(forKey: name) else {
      throw JSONProblem(column: end + 1, reason: "no \(name)")
    }
    return member
  }

  package mutating func text(_ name: String) throws(JSONProblem) -> String { try text(name) { $0 } }

  /// - Parameter make: returns `nil` for a value that is not allowed.
  package mutating func text<T>(_ name: String, _ make: (String) -> T?) throws(JSONProblem) -> T {
    let member = try take(name)
    guard case .text(let text) = member.value, let value = make(text) else {
      throw JSONProblem(column: member.column, reason: "\(name) has an invalid value")
    }
    return value
  }

  package mutating func boolean(_ name: String) throws(JSONProblem) -> Bool {
    let member = try take(name)
    guard case .boolean(let value) = member.value else {
      throw JSONProblem(column: member.column, reason: "\(name) is neither true nor false")
    }
    return value
  }

  package mutating func number<T: FixedWidthInteger>(
    _ name: String, in range: ClosedRange<T> = T.min...T.max
  ) throws(JSONProblem) -> T {
    let member = try take(name)
    guard let number = Self.number(member.value, in: range) else {
      throw JSONProblem(
        column: member.column,
        reason: "\(name) is not a number from \(range.lowerBound) to \(range.upperBound)")
    }
    return number
  }

  package mutating func list<T>(_ name: String, _ make: (Value) -> T?) throws(JSONProblem) -> [T] {
    let member = try take(name)
    guard case .list(let values) = member.value else {
      throw JSONProblem(column: member.column, reason: "\(name) is not a list")
    }
    let made = values.compactMap(make)
    guard made.count == values.count else {
      throw JSONProblem(column: member.column, reason: "\(name) has an invalid element")
    }
    return made
  }

  package static func number<T: FixedWidthInteger>(
    _ value: Value, in range: ClosedRange<T> = T.min...T.max
  ) -> T? {
    guard case .number(let magnitude, let isNegative) = value else { return nil }
    let number: T?
    if isNegative {
      // The magnitude of T.min is not a value of T.
      number = magnitude == T.min.magnitude ? T.min : T(exactly: magnitude).map { 0 &- $0 }
    } else {
      number = T(exactly: magnitude)
    }
    guard let number, range.contains(number), number < 0 || !isNegative else { return nil }
    return number
  }
}
