/// An AWS `credentials` or `config` file. Lines that are not understood are ignored, since other programs share the file.
///
///     [profile backup]
///     region = eu-west-1      # a comment
///     s3 =
///       endpoint_url = …      # an indented line belongs to the empty setting above: "s3.endpoint_url"
package struct ProfileFile: Equatable {
  /// The settings of each section. Words in a section's name are separated by one space, and keys are in lower case.
  package private(set) var sections: [String: [String: String]] = [:]

  /// Accepts UTF-8, with or without a byte order mark, and the UTF-16 that PowerShell writes.
  package init(_ content: [UInt8]) {
    var section: String?
    var parent: (key: String, indent: Int)?
    for line in Self.utf8(content).split(whereSeparator: { $0 == 0x0a || $0 == 0x0d }) {
      let indent = line.prefix(while: \.isASCIISpace).count
      let text = Self.withoutComment(line).trimmingSpace
      if text.first == UInt8(ascii: "[") {
        let words = text.dropFirst().prefix { $0 != UInt8(ascii: "]") }.split(whereSeparator: \.isASCIISpace)
        let name = words.map(Self.unquoted).joined(separator: " ")
        if sections[name] == nil { sections[name] = [:] }
        (section, parent) = (name, nil)
      } else if let section, let separator = text.firstIndex(where: "=:".utf8.contains) {
        var key = String(decoding: text[..<separator].trimmingSpace, as: UTF8.self).lowercased()
        // The quotes and comments of a command are the shell's.
        let value =
          key == "credential_process"
          ? String(decoding: line[(separator + 1)...].trimmingSpace, as: UTF8.self)
          : Self.unquoted(text[(separator + 1)...].trimmingSpace)
        if let parent, indent > parent.indent {
          key = "\(parent.key).\(key)"
        } else {
          parent = value.isEmpty && key.utf8.count <= Self.longestParent ? (key, indent) : nil
        }
        if !value.isEmpty { sections[section]?[key] = value }
      }
    }
  }

  /// A parent's key is repeated in each of its settings, so a long one would multiply the file's size.
  private static let longestParent = 64

  private static func utf8(_ content: [UInt8]) -> ArraySlice<UInt8> {
    if content.starts(with: [0xef, 0xbb, 0xbf]) { return content.dropFirst(3) }
    guard content.starts(with: [0xff, 0xfe]) else { return content[...] }
    let units = stride(from: 2, to: content.count - 1, by: 2).map {
      UInt16(content[$0 + 1]) << 8 | UInt16(content[$0])
    }
    return ArraySlice(String(decoding: units, as: UTF16.self).utf8)
  }

  /// A comment starts at the start of the line or after white space, so that a secret may contain `#` and `;`.
  private static func withoutComment(_ line: ArraySlice<UInt8>) -> ArraySlice<UInt8> {
    let start = line.indices.first { index in
      "#;".utf8.contains(line[index]) && (index == line.startIndex || line[index - 1].isASCIISpace)
    }
    return line[..<(start ?? line.endIndex)]
  }

  private static func unquoted(_ text: ArraySlice<UInt8>) -> String {
    let isQuoted = text.count >= 2 && text.first == text.last && "\"'".utf8.contains(text[text.startIndex])
    return String(decoding: isQuoted ? text.dropFirst().dropLast() : text, as: UTF8.self)
  }
}
