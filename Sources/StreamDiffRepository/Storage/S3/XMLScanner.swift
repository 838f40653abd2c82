import StreamDiffCore

/// Reads the part of XML that S3 responses use: elements, text and character references. It skips attributes, and rejects
/// document types, so that no entity can expand.
enum XMLScanner {
  private static let deepestLevel = 8
  private static let longestName = 64
  /// A key has at most 1,024 bytes, each of which may be written as a reference.
  private static let longestText = 16 << 10

  /// Calls `visit` at the end of each element below the root, with the names from below the root down to the element, and
  /// the text before its end tag. `visit` returns whether to continue.
  /// - Returns: whether the document is one complete element named `root`.
  static func scan(_ document: [UInt8], root: String, _ visit: ([String], String) -> Bool) -> Bool {
    var rest = document.withoutByteOrderMark
    var open: [String] = []
    while let start = rest.firstIndex(of: UInt8(ascii: "<")),
      let end = rest[start...].firstIndex(of: UInt8(ascii: ">"))
    {
      var text = rest[..<start]
      let tag = rest[(start + 1)..<end]
      rest = rest[(end + 1)...]
      if tag.first == UInt8(ascii: "?"), open.isEmpty { continue }
      let isEnd = tag.first == UInt8(ascii: "/")
      let nameBytes = tag.dropFirst(isEnd ? 1 : 0).prefix { !$0.isASCIISpace && $0 != UInt8(ascii: "/") }
      guard nameBytes.first?.isAlphanumeric == true, nameBytes.count <= longestName else { return false }
      let name = String(decoding: nameBytes, as: UTF8.self)
      if !isEnd {
        guard open.count < deepestLevel, !open.isEmpty || name == root else { return false }
        open.append(name)
        guard tag.last == UInt8(ascii: "/") else { continue }
        text = []
      }
      guard open.last == name else { return false }
      if open.count == 1 { return rest.allSatisfy(\.isASCIISpace) }
      guard let decoded = decode(text), visit(Array(open.dropFirst()), decoded) else { return false }
      open.removeLast()
    }
    return false
  }

  private static func decode(_ text: ArraySlice<UInt8>) -> String? {
    guard text.count <= longestText else { return nil }
    var rest = text
    var decoded: [UInt8] = []
    while let start = rest.firstIndex(of: UInt8(ascii: "&")) {
      guard let end = rest[start...].firstIndex(of: UInt8(ascii: ";")),
        let scalar = scalar(String(decoding: rest[(start + 1)..<end], as: UTF8.self))
      else { return nil }
      decoded += rest[..<start]
      decoded += scalar.utf8
      rest = rest[(end + 1)...]
    }
    return String(decoding: decoded + rest, as: UTF8.self)
  }

  private static func scalar(_ reference: String) -> Unicode.Scalar? {
    switch reference {
    case "amp": "&"
    case "lt": "<"
    case "gt": ">"
    case "quot": "\""
    case "apos": "'"
    case _ where reference.hasPrefix("#x"):
      UInt32(reference.dropFirst(2), radix: 16).flatMap(Unicode.Scalar.init)
    case _ where reference.hasPrefix("#"): UInt32(reference.dropFirst()).flatMap(Unicode.Scalar.init)
    default: nil
    }
  }
}
