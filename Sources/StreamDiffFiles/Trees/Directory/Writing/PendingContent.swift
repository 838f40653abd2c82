import StreamDiffCore

/// The content that a directory will have once every operation so far is carried out: a scan, and the changes since.
struct PendingContent {
  private(set) var content: DirectoryContent
  private var changes: [[UInt8]: DirectoryEntry?] = [:]

  init(_ content: DirectoryContent) { self.content = content }

  subscript(_ path: [UInt8]) -> DirectoryEntry? {
    get { changes[path] ?? content.entry(path) }
    set { changes.updateValue(newValue, forKey: path) }
  }

  /// The number of files and links.
  var files: Int {
    changes.reduce(content.files) { count, change in
      guard !DirectoryKey.isDirectory(change.key) else { return count }
      return count + (change.value == nil ? 0 : 1) - (content.entry(change.key) == nil ? 0 : 1)
    }
  }

  /// Counts the files and links that have each of these contents.
  func holders(of contents: some Sequence<DirectoryRecord.Content>) -> [DirectoryRecord.Content: Int] {
    let index = content.contentIndex
    var counts = Dictionary(contents.map { ($0, index.count(of: $0.hashValue)) }) { first, _ in first }
    for (path, entry) in changes {
      if let old = content.entry(path) { counts[old.record.content]? -= 1 }
      if let entry { counts[entry.record.content]? += 1 }
    }
    return counts
  }

  /// Merges the changes into the content and its tree.
  ///
  /// - Throws: `.refused` when a path would be a directory and something else at once.
  mutating func settle() throws(FileError) {
    guard !changes.isEmpty else { return }
    for (path, entry) in changes where entry != nil && !DirectoryKey.isDirectory(path) {
      guard self[path + [UInt8(ascii: "/")]] == nil else { throw Self.conflict(path) }
    }
    for (path, entry) in changes where entry != nil && DirectoryKey.isDirectory(path) && !path.isEmpty {
      guard self[Array(path.dropLast())] == nil else { throw Self.conflict(path) }
    }
    content = content.applying(changes)
    changes.removeAll()
  }

  private static func conflict(_ path: [UInt8]) -> FileError {
    FileError(.refused, path: printable(path), "refused: a directory and something else under one name")
  }
}
