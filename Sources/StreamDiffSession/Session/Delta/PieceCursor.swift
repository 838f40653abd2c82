import StreamDiffCore

/// Walks the pieces of a file in file order, with one page of its list in memory at a time.
///
/// The order only helps compression and matching, so a list that is missing or malformed just ends the walk.
struct PieceCursor: Sendable {
  /// `readValues` of a source or a base.
  typealias Read = ([[UInt8]], (Int, RawSpan) throws -> Void) throws -> Void

  let path: [UInt8]
  private var pages: ArraySlice<DirectoryRecord.Item> = []
  private var pieces: ArraySlice<DirectoryRecord.Item> = []

  init(_ path: [UInt8], read: Read) {
    self.path = path
    let record = try? DirectoryRecord(decoding: Self.value(DirectoryKey.record(path), read), path: path)
    guard case .file(let depth, _, let items)? = record?.content else { return }
    if depth == 0 { pieces = items[...] } else { pages = items[...] }
  }

  mutating func next(read: Read) -> DirectoryRecord.Item? {
    if pieces.isEmpty, let page = pages.popFirst() {
      pieces = (PieceList.decode(page: Self.value(DirectoryKey.page(path, page.digest), read)) ?? [])[...]
    }
    return pieces.popFirst()
  }

  private static func value(_ key: [UInt8], _ read: Read) -> [UInt8] {
    var bytes: [UInt8] = []
    try? read([key]) { _, value in bytes = value.withUnsafeBytes { Array($0) } }
    return bytes
  }
}
