package import StreamDiffCore
package import StreamDiffFiles
import StreamDiffWire

/// Reads a version of a backup as the service `Files` reads a keyspace.
extension BackupEntries {
  private static let bytesPerRead: Int = 4 << 20

  /// As `StreamDiffClient.list`.
  package nonisolated(nonsending) func list(
    _ path: [UInt8], isRecursive: Bool, _ visit: ([FileInfo], FileView) -> Void
  ) async throws {
    var view = FileView()
    view.version = record.number.rawValue
    view.pushState = record.hasUnfinishedPush ? .unfinished : .finished
    let (tree, top) = try await entry(at: path)
    guard top.info.kind == .directory else { return visit([top.info], view) }
    var listing = FileTree.Listing(of: top.info.path, isRecursive: isRecursive, after: [], limit: .max)
    repeat {
      let (page, rest) = try await FileThreads.run { [listing] () throws in
        var rest = listing
        return (try tree.page(of: &rest), rest)
      }
      listing = rest
      visit(page.map(\.info), view)
    } while !listing.isFinished
  }

  /// Passes the value of a key, the content of a file or the target of a link to `emit`.
  /// - Returns: whether it exists.
  package nonisolated(nonsending) func read(_ key: [UInt8], _ emit: ([UInt8]) -> Void) async throws -> Bool {
    let isFile = kind == .directory
    let value = try await FileThreads.run { () throws in
      try self.value(of: isFile ? DirectoryKey.record(key) : key)
    }
    guard isFile else { return value.map(emit) != nil }
    let found: (FileTree, FileTree.Entry)
    do { found = try await self.entry(at: key) } catch is ClientFailure where value == nil { return false }
    let (tree, entry) = found
    if case .link(let target)? = entry.record?.content {
      emit(target)
      return true
    }
    guard var walk = entry.walk() else {
      throw ClientFailure(.failed, "\(printable(key)) is a directory; `ls` lists what it holds")
    }
    while !walk.isFinished {
      let (bytes, rest) = try await FileThreads.run { [walk] () throws in
        var rest = walk
        return (try tree.read(&rest, maximumBytes: Self.bytesPerRead), rest)
      }
      walk = rest
      emit(bytes)
    }
    return true
  }

  private func entry(at typed: [UInt8]) async throws -> (FileTree, FileTree.Entry) {
    do {
      return try await FileThreads.run { () throws in
        let tree = try FileTree(self)
        return (tree, try tree.entry(at: FileInfo.path(requested: typed)))
      }
    } catch let status as GRPCStatus {
      throw ClientFailure(status.code == .notFound ? .failed : .refused, status.message)
    }
  }
}
