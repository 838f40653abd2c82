extension JSON {
  /// Reads a document that is one object, and may span lines.
  /// - Returns: the decoded text of each string, and the source text of any other member but `null`; `nil` if the document
  ///   is malformed.
  package static func members(of document: [UInt8]) -> [String: String]? {
    // The scanner reads one line. To it, a carriage return is what a line feed is to JSON.
    document.map { $0 == 0x0a ? 0x0d : $0 }.withUnsafeBytes { line in
      var scanner = JSONScanner(line)
      return try? scanner.members()
    }
  }
}

extension JSONScanner {
  fileprivate mutating func members() throws(JSONProblem) -> [String: String] {
    var members: [String: String] = [:]
    try expect(UInt8(ascii: "{"), "an object")
    if peek() != UInt8(ascii: "}") {
      repeat {
        let name = try string()
        try expect(UInt8(ascii: ":"), "a colon")
        if peek() == UInt8(ascii: "\"") {
          members[name] = try string()
        } else {
          let start = offset
          try skipValue()
          let source = String(decoding: line[start..<offset], as: UTF8.self)
          members[name] = source == "null" ? nil : source
        }
        skipSpace()
      } while take(UInt8(ascii: ","))
    }
    try expect(UInt8(ascii: "}"), "a comma or a closing brace")
    guard peek() == nil else { throw problem("text after the object") }
    return members
  }

  private mutating func string() throws(JSONProblem) -> String {
    var bytes: [UInt8] = []
    skipSpace()
    _ = try text(&bytes, isBase64: false, limit: line.count, what: "member")
    return String(decoding: bytes, as: UTF8.self)
  }
}
