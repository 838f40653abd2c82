import Glibc
import StreamDiffCore
import StreamDiffFiles

/// The headers that a private web server demands, as lines of `Name: value`. They are secrets, so no message quotes them.
///
/// A shared cache does not reuse its answers to requests with `Authorization`, so every poll then reaches the origin.
/// To avoid that, let the CDN check the header itself, or encrypt the repository instead.
package struct HeaderFile: Equatable, Sendable, CustomStringConvertible {
  /// These frame a request or select the bytes of its response.
  private static let reserved: Set = [
    "accept-encoding", "cache-control", "connection", "content-length", "expect", "host", "if-none-match",
    "range",
    "transfer-encoding",
  ]

  /// The names are in lower case.
  package private(set) var headers: [String: String] = [:]

  /// Skips empty lines, and those that start with `#`.
  package init(_ content: [UInt8]) throws {
    guard content.count <= StorageLimits.headerFileBytes else {
      throw Self.refusal("is larger than \(StorageLimits.headerFileBytes) bytes")
    }
    let text = content.withoutByteOrderMark
    for (number, line) in zip(1..., text.split(separator: 0x0a, omittingEmptySubsequences: false)) {
      let line = line.trimmingSpace
      if line.isEmpty || line.first == UInt8(ascii: "#") { continue }
      let name = line.prefix { $0.isAlphanumeric || "-_.".utf8.contains($0) }
      let value = line.dropFirst(name.count + 1).trimmingSpace
      guard !name.isEmpty, line.dropFirst(name.count).first == UInt8(ascii: ":"), !value.isEmpty,
        value.allSatisfy({ (0x20...0x7e).contains($0) })
      else {
        throw Self.refusal(
          "needs `Name: value` in ASCII on line \(number), such as `Authorization: Bearer TOKEN`")
      }
      let key = String(decoding: name, as: UTF8.self).lowercased()
      guard !Self.reserved.contains(key) else {
        throw Self.refusal("sets a header on line \(number) that StreamDiff controls: remove that line")
      }
      guard headers.updateValue(String(decoding: value, as: UTF8.self), forKey: key) == nil else {
        throw Self.refusal("repeats a header on line \(number): join the values on one line")
      }
    }
    guard !headers.isEmpty else { throw Self.refusal("is empty: write a line of the form `Name: value`") }
  }

  /// An error omits the path, because the user may have given the header in its place.
  init(at path: String, in environment: StorageEnvironment) throws {
    guard let content = try? environment.file(path) else {
      throw Self.refusal("cannot be read: give the name of a readable file, and not the header itself")
    }
    try self.init(content)
  }

  package var description: String { "private headers" }

  private static func refusal(_ problem: String) -> ClientFailure {
    ClientFailure(.refused, "the file of --header-file \(problem)")
  }
}
