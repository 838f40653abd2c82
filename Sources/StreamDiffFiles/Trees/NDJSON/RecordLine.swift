import StreamDiffCore

/// Finds the key in a line that holds any JSON object. It checks the whole line, without recursion and without building values.
///
/// The key is a string or a number at the top level of the object; nested fields cannot serve. A number counts as it is
/// written, so `7` and `"7"` are the same key, and `7.0` is another.
package enum RecordLine {
  /// Appends the key, and then the line itself as the value. A string key is decoded; a number stays as it is written.
  /// - Returns: the length of the key.
  package static func append(
    _ line: UnsafeRawBufferPointer, keyedBy field: [UInt8], to buffer: inout [UInt8]
  ) throws(JSONProblem) -> Int {
    var found: JSONScanner?
    var scanner = JSONScanner(line)
    try forEachMember(&scanner, buffer: &buffer) { name, value throws(JSONProblem) in
      guard name == field[...] else { return }
      guard found == nil else { throw value.problem("a second field \(printable(field))") }
      found = value
    }
    guard var value = found else {
      throw JSONProblem(column: 1, reason: "no field \(printable(field)); \(describeFields(of: line))")
    }
    guard line.count <= Limits.valueBytes else {
      throw JSONProblem(
        column: 1, reason: "a record of \(line.count) bytes; the limit is \(Limits.valueBytes)",
        isTooLarge: true)
    }
    let keyBytes = try appendKey(&value, to: &buffer)
    buffer.append(contentsOf: line)
    return keyBytes
  }

  /// The fields that could serve as the key, in the order of the line; `nil` if the line is not a JSON object.
  static func candidates(in line: UnsafeRawBufferPointer) -> [(field: [UInt8], key: [UInt8])]? {
    var found: [(field: [UInt8], key: [UInt8])] = []
    var scanner = JSONScanner(line)
    var buffer: [UInt8] = []
    do throws(JSONProblem) {
      try forEachMember(&scanner, buffer: &buffer) { name, value throws(JSONProblem) in
        var value = value
        var key: [UInt8] = []
        if (try? appendKey(&value, to: &key)) != nil { found.append((Array(name), key)) }
      }
    } catch {
      return nil
    }
    return found
  }

  /// The names of a record's fields; none if the line is not a JSON object.
  static func fieldNames(in line: UnsafeRawBufferPointer) -> Set<[UInt8]> {
    var names: Set<[UInt8]> = []
    var scanner = JSONScanner(line)
    var buffer: [UInt8] = []
    do throws(JSONProblem) {
      try forEachMember(&scanner, buffer: &buffer) { name, _ throws(JSONProblem) in
        names.insert(Array(name))
      }
    } catch {
      return []
    }
    return names
  }

  static func describeFields(of line: UnsafeRawBufferPointer) -> String {
    let names = (candidates(in: line) ?? []).prefix(8).map { printable($0.field.prefix(40)) }
    return names.isEmpty
      ? "no field is a string or number" : "fields that can be the key: \(names.joined(separator: ", "))"
  }

  /// Whether the line is the beginning of an object, as a writer leaves it that was killed or ran out of disk space.
  static func isCutOff(_ line: UnsafeRawBufferPointer) -> Bool {
    // A crash can leave zeros, and a cut can fall inside a character.
    guard let last = line.lastIndex(where: { $0 != 0 && $0 < 0x80 }) else { return false }
    var scanner = JSONScanner(UnsafeRawBufferPointer(rebasing: line[...last]))
    guard scanner.peek() == UInt8(ascii: "{") else { return false }
    return (try? scanner.skipValue()) == nil && scanner.isAtEnd
  }

  /// - Parameter visit: gets a member's name, and a scanner that stands at its value.
  private static func forEachMember(
    _ scanner: inout JSONScanner, buffer: inout [UInt8],
    _ visit: (ArraySlice<UInt8>, JSONScanner) throws(JSONProblem) -> Void
  ) throws(JSONProblem) {
    try scanner.expect(UInt8(ascii: "{"), "an object")
    if scanner.peek() != UInt8(ascii: "}") {
      repeat {
        scanner.skipSpace()
        let name = try scanner.text(&buffer, isBase64: false, limit: Limits.valueBytes, what: "member name")
        try scanner.expect(UInt8(ascii: ":"), "a colon")
        scanner.skipSpace()
        try visit(buffer[name], scanner)
        buffer.removeLast(name.count)
        try scanner.skipValue()
        scanner.skipSpace()
      } while scanner.take(UInt8(ascii: ","))
    }
    try scanner.expect(UInt8(ascii: "}"), "a comma or the end of the object")
    guard scanner.peek() == nil else { throw scanner.problem("something after the object") }
  }

  private static func appendKey(_ value: inout JSONScanner, to buffer: inout [UInt8]) throws(JSONProblem)
    -> Int
  {
    let start = value
    if value.peek() == UInt8(ascii: "\"") {
      let key = try value.text(&buffer, isBase64: false, limit: Limits.keyBytes, what: "key")
      guard !key.isEmpty else { throw start.problem("an empty key") }
      return key.count
    }
    guard (try? value.skipNumber()) != nil, value.offset - start.offset <= Limits.keyBytes else {
      throw start.problem("a key that is neither a string nor a number")
    }
    buffer.append(contentsOf: value.line[start.offset..<value.offset])
    return value.offset - start.offset
  }
}
