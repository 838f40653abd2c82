extension SourceFacts.IndexPage {
  /// As many as Linux follows.
  private static let maximumLinks: Int = 40

  /// Follows `index.html` through the links of a tree, as a machine would.
  /// - Parameter record: that of a file or a link; `nil` for a directory, and for a missing path.
  init(record: ([UInt8]) async throws -> DirectoryRecord?) async rethrows {
    let slash = UInt8(ascii: "/")
    var pending: [ArraySlice<UInt8>] = [SourceFacts.indexPage[...]]
    var directories: [ArraySlice<UInt8>] = []
    var links = 0
    while !pending.isEmpty, links <= Self.maximumLinks {
      let name = pending.removeFirst()
      if name.elementsEqual(".".utf8) { continue }
      if name.elementsEqual("..".utf8) {
        guard directories.popLast() == nil else { continue }
        self = .elsewhere
        return
      }
      switch try await record(Array((directories + [name]).joined(separator: [slash])))?.content {
      case .file(_, let size, _) where pending.isEmpty:
        self = size > 0 ? .present : .empty
        return
      case .link(let target) where target.first == slash:
        self = .elsewhere
        return
      case .link(let target):
        links += 1
        pending = target.split(separator: slash) + pending
      default: directories.append(name)
      }
    }
    self = links == 0 ? .missing : .deadLink
  }
}
