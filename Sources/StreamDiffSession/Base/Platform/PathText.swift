package import Glibc
import StreamDiffCore

/// Carries a path that is not UTF-8 in a `String`: each invalid byte becomes one of the private-use scalars U+10FE80 to
/// U+10FEFF. The source and destination of a transfer pass through `cString` on their way to the system.
public enum PathText {
  private static let base: UInt32 = 0x10_FE00
  private static let reserved = base + 0x80...base + 0xff
  /// The first byte of each reserved scalar in UTF-8.
  private static let reservedLead: UInt8 = 0xf4

  /// Converts any path to the form that `push`, `pull` and `verify` take.
  public static func string(_ bytes: some Collection<UInt8>) -> String {
    var rest = ArraySlice(bytes)
    if !rest.contains(reservedLead), let text = String(validating: rest, as: UTF8.self) { return text }
    var text = ""
    while let first = rest.first {
      var parser = Unicode.UTF8.ForwardParser()
      var iterator = rest.makeIterator()
      if case .valid(let encoded) = parser.parseScalar(from: &iterator),
        !reserved.contains(Unicode.UTF8.decode(encoded).value)
      {
        text.unicodeScalars.append(Unicode.UTF8.decode(encoded))
        rest = rest.dropFirst(encoded.count)
      } else {
        text.unicodeScalars.append(Unicode.Scalar(base + UInt32(first))!)
        rest = rest.dropFirst()
      }
    }
    return text
  }

  package static func string(cString: UnsafePointer<CChar>) -> String {
    string(UnsafeRawBufferPointer(start: cString, count: strlen(cString)))
  }

  package static func bytes(_ path: String) -> [UInt8] {
    guard path.utf8.contains(reservedLead) else { return Array(path.utf8) }
    return path.unicodeScalars.flatMap {
      reserved.contains($0.value) ? [UInt8($0.value - base)] : Array($0.utf8)
    }
  }

  package static func cString(_ path: String) -> [CChar] {
    bytes(path).map { CChar(truncatingIfNeeded: $0) } + [0]
  }

  /// Shows the invalid bytes of the paths in a message as `\xNN`.
  package static func display(_ message: String) -> String {
    message.unicodeScalars.map {
      reserved.contains($0.value) ? printable([UInt8($0.value - base)]) : String($0)
    }
    .joined()
  }

  /// Like `printable`, but different names never give the same text: a backslash before an "x" is escaped too.
  package static func listed(_ name: [UInt8]) -> String {
    var text = ""
    var start = 0
    for index in name.indices.dropLast()
    where name[index] == UInt8(ascii: "\\") && name[index + 1] == UInt8(ascii: "x") {
      text += printable(name[start..<index]) + "\\x5c"
      start = index + 1
    }
    return text + printable(name[start...])
  }

  /// The absolute path without symbolic links; `nil` if it does not exist.
  package static func resolved(_ path: String) -> String? {
    guard let resolved = realpath(cString(path), nil) else { return nil }
    defer { free(resolved) }
    return string(cString: resolved)
  }

  package static func exists(_ path: String) -> Bool { access(cString(path), F_OK) == 0 }

  /// The status of what the path leads to. If it is `nil`, `errno` has the reason.
  package static func status(_ path: String) -> stat? {
    var status = stat()
    return stat(cString(path), &status) == 0 ? status : nil
  }

  /// Whether the path leads to a regular file.
  package static func isFile(_ path: String) -> Bool { status(path)?.isFile == true }

  /// Splits a path at its last slash.
  package static func split(_ path: String) -> (directory: String, name: [UInt8]) {
    let bytes = bytes(path)
    guard let slash = bytes.lastIndex(of: UInt8(ascii: "/")) else { return (".", bytes) }
    return (string(bytes[..<max(1, slash)]), Array(bytes[(slash + 1)...]))
  }
}
