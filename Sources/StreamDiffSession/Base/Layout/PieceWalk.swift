import StreamDiffCore

/// Finds the pieces that hold a range of a file, in steps of bounded work. It holds one page of the file's list at a time.
///
/// A record does not say how much of the file each page covers, so the walk reads all pages before the range too.
package struct PieceWalk: Sendable {
  /// A piece, and which of its bytes are in the range.
  package struct Part: Sendable {
    package let piece: DirectoryRecord.Item
    package let bytes: Range<Int>
  }

  package let path: [UInt8]
  private let size: UInt64
  private let range: Range<UInt64>
  private var pages: ArraySlice<DirectoryRecord.Item> = []
  private var pieces: ArraySlice<DirectoryRecord.Item> = []
  /// The offset of the next piece.
  private var position: UInt64 = 0

  /// - Parameter range: `nil` for the whole file.
  /// - Returns: `nil` for a directory or a link.
  package init?(_ record: DirectoryRecord, at path: [UInt8], range: Range<UInt64>? = nil) {
    guard case .file(let depth, let size, let items) = record.content else { return nil }
    self.path = path
    self.size = size
    self.range = (range ?? 0..<size).clamped(to: 0..<size)
    if depth == 0 { pieces = items[...] } else { pages = items[...] }
  }

  package var isFinished: Bool { range.isEmpty || position >= range.upperBound }

  /// The next parts, which may be none while the walk is still before the range.
  /// - Parameters:
  ///   - maximumBytes: the limit for the parts together. It must allow one piece.
  ///   - page: returns the bytes of a page, checked against its digest. A step calls it at most once.
  /// - Throws: `.malformed` if the pages contradict the record.
  package mutating func step(maximumBytes: Int, page: (DirectoryRecord.Item) throws -> [UInt8]) throws
    -> [Part]
  {
    guard !isFinished else { return [] }
    if pieces.isEmpty {
      guard let next = pages.popFirst() else { throw malformed("\(position) bytes listed, \(size) stated") }
      guard let list = PieceList.decode(page: try page(next)) else { throw malformed("an invalid page") }
      pieces = list[...]
    }
    var parts: [Part] = []
    var bytes = 0
    while !isFinished, let piece = pieces.first, parts.isEmpty || piece.length <= maximumBytes - bytes {
      let start = position
      position += UInt64(piece.length)
      pieces.removeFirst()
      let wanted = (start..<position).clamped(to: range)
      guard !wanted.isEmpty else { continue }
      parts.append(Part(piece: piece, bytes: Int(wanted.lowerBound - start)..<Int(wanted.upperBound - start)))
      bytes += wanted.count
    }
    guard position < size || position == size && pieces.isEmpty && pages.isEmpty else {
      throw malformed("more than the stated \(size) bytes are listed")
    }
    return parts
  }

  private func malformed(_ what: String) -> FileError {
    FileError(.malformed, path: printable(path), "its list of pieces: \(what)")
  }
}
