/// A path as bytes, with "/" between its names. A path that ends in "/" is that of a directory.
///
/// It is public so that other modules can inline it.
public struct BytePath: Hashable, Sendable {
  public let bytes: [UInt8]

  public init(_ bytes: [UInt8]) { self.bytes = bytes }
  public init(_ text: String) { bytes = Array(text.utf8) }

  /// What follows the last "/": the name of a file, and nothing for a directory.
  public var name: ArraySlice<UInt8> { bytes[endOfDirectory(before: bytes.count)...] }

  /// The directory that holds the file or directory. It is empty at the top.
  public var parent: [UInt8] { Array(bytes[..<endOfDirectory(before: bytes.count - 1)]) }

  /// The directories above the path, from the outermost one on, without the top.
  public var parents: [[UInt8]] {
    bytes.indices.dropLast().filter { bytes[$0] == UInt8(ascii: "/") }.map { Array(bytes[...$0]) }
  }

  /// The directory of a file whose path is text; `nil` for a bare name.
  public var parentText: String? { parent.isEmpty ? nil : String(decoding: parent, as: UTF8.self) }

  private func endOfDirectory(before end: Int) -> Int {
    bytes.prefix(max(end, 0)).lastIndex(of: UInt8(ascii: "/")).map { $0 + 1 } ?? 0
  }
}
