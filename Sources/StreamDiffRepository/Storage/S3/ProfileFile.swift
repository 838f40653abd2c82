import StreamDiffCore

/// An AWS `credentials` or `config` file. Lines that are not understood are ignored, since other programs share the file.
///
///     [profile backup]
///     region = eu-west-1      # a comment
///     s3 =
///       endpoint_url = …      # an indented line belongs to the empty setting above: "s3.endpoint_url"
///     credential_process = get-keys
///       --role backup         # or it continues a command, or is the value of an empty setting
package struct ProfileFile: Equatable {
  /// The settings of each section. Words in a section's name are separated by one space, and keys are in lower case.
  package private(set) var sections: [String: [String: String]] = [:]

  /// Accepts UTF-8, with or without a byte order mark, and the UTF-16 that PowerShell writes.
  package init(_ content: [UInt8]) {
    var section: String?
    var parent: (key: String, indent: Int)?
    // The last setting that an indented line may continue.
    var open: (key: String, indent: Int)?
    for line in Self.utf8(content).split(whereSeparator: { $0 == 0x0a || $0 == 0x0d }) {
      let indent = line.prefix(while: \.isASCIISpace).count
      let text = Self.withoutComment(line).trimmingSpace
      guard !text.isEmpty else { continue }
      if let section, let (key, outer) = open.take(), indent > outer,
        let value = Self.continuing(
          key, sections[section]?[key], with: key == Self.command ? line.trimmingSpace : text)
      {
        sections[section]?[key] = value.isEmpty ? nil : value
        if key == Self.command, value.utf8.count < Self.longestCommand { open = (key, outer) }
      } else if text.first == UInt8(ascii: "[") {
        let words = text.dropFirst().prefix { $0 != UInt8(ascii: "]") }.split(whereSeparator: \.isASCIISpace)
        let rest = ArraySlice(words.dropFirst().joined(separator: [UInt8(ascii: " ")]))
        let name = (words.prefix(1) + (rest.isEmpty ? [] : [rest])).map(Self.unquoted).joined(separator: " ")
        if sections[name] == nil { sections[name] = [:] }
        (section, parent) = (name, nil)
      } else if let section, let separator = text.firstIndex(where: "=:".utf8.contains) {
        var key = String(decoding: text[..<separator].trimmingSpace, as: UTF8.self).lowercased()
        // The quotes and comments of a command are the shell's.
        let value =
          key == Self.command
          ? String(decoding: line[(separator + 1)...].trimmingSpace, as: UTF8.self)
          : Self.unquoted(text[(separator + 1)...].trimmingSpace)
        if let parent, indent > parent.indent {
          key = "\(parent.key).\(key)"
        } else {
          parent = value.isEmpty && key.utf8.count <= Self.longestParent ? (key, indent) : nil
        }
        if !value.isEmpty { sections[section]?[key] = value }
        if value.isEmpty || key == Self.command { open = (key, indent) }
      }
    }
  }

  /// A parent's key is repeated in each of its settings, so a long one would multiply the file's size.
  private static let longestParent = 64

  private static let command: String = "credential_process"
  /// Each continuation copies the command.
  private static let longestCommand: Int = 16 << 10

  /// - Returns: `nil` if the line is a setting or a section, which this parser accepts at any indentation.
  private static func continuing(_ key: String, _ value: String?, with line: ArraySlice<UInt8>) -> String? {
    let word = line.prefix { $0.isAlphanumeric || $0 == UInt8(ascii: "_") }
    let rest = line.dropFirst(word.count).trimmingSpace
    // Base64 may end with "=".
    let isSetting =
      !word.isEmpty && (rest.starts(with: "=".utf8) || rest.starts(with: ": ".utf8)) && !key.hasPrefix("aws_")
    guard !isSetting, line.first != UInt8(ascii: "[") else { return nil }
    guard key == command else { return unquoted(line) }
    let start = value.map { $0.dropLast($0.hasSuffix("\\") ? 1 : 0) + " " } ?? ""
    return String(start) + String(decoding: line, as: UTF8.self)
  }

  private static func utf8(_ content: [UInt8]) -> ArraySlice<UInt8> {
    guard content.starts(with: [0xff, 0xfe]) else { return content.withoutByteOrderMark }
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
