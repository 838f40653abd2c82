import Glibc
import StreamDiffCore

/// The application's files that a switch would leave behind in the live tree, as a `FileHold` judges them.
struct LiveFiles: Sendable {
  private(set) var files: [ApplicationFile] = []
  /// See `FileHold.init(leaving:shipped:_:)`.
  private(set) var shipped: DiskAmount?

  /// Reads at most the header of a file. Blocks.
  /// - Parameters:
  ///   - seal: `nil` counts only databases.
  ///   - next: the tree that will replace this one. An added file does not count if that tree has its path, or if the path is `planned`.
  init(
    _ leftovers: Leftovers, in place: String, _ seal: TreeSeal?, _ local: LocalPaths, before next: String?,
    writing planned: Set<[UInt8]>
  ) {
    guard !leftovers.files.isEmpty, let tree = try? RootedDirectory(opening: TreeLocation(directory: place))
    else { return }
    let successor = next.flatMap { try? RootedDirectory(opening: TreeLocation(directory: $0)) }
    let locks = FileLock.all()
    var weight = DiskAmount.zero
    for path in leftovers.files {
      let status = try? tree.status(of: path)
      guard status != nil || tree.hidesStatus(of: path) else { continue }
      let database = FileNaming.database(ofJournal: path) ?? path
      if !local.contains(database), FilesInUse.holdsDatabase(database, in: tree, locks) {
        let holdsData = status?.st_size != 0 && WriteAheadFile(path)?.isIndex != true
        if holdsData { files.append(ApplicationFile(database: database)) }
        continue
      }
      guard let status, seal != nil, leftovers.isAdded(path), !local.contains(path),
        !local.contains(database),
        !planned.contains(path), (try? successor?.status(of: path)) == nil
      else { continue }
      var file = ApplicationFile(path, bytes: Self.allocatedBytes(status))
      file.isExpendable = FileNaming.isLog(path)
      if !file.isExpendable { weight = weight + FileHold.weight(ofFileWith: file.space.bytes) }
      files.append(file)
    }
    if weight != .zero { shipped = Self.weight(of: leftovers.shippedFiles, in: tree, unlessAbove: weight) }
  }

  var hasDatabase: Bool { files.contains { $0.database != nil } }

  func hold(_ lifts: HoldLifts) -> FileHold? { FileHold(leaving: files, shipped: shipped, lifts) }

  /// - Returns: `nil` as soon as the files reach the limit, which usually takes few of them.
  private static func weight(of files: [[UInt8]], in tree: RootedDirectory, unlessAbove limit: DiskAmount)
    -> DiskAmount?
  {
    var total = DiskAmount.zero
    for path in files {
      guard let status = try? tree.status(of: path) else { continue }
      total = total + FileHold.weight(ofFileWith: allocatedBytes(status))
      if total.covers(limit) { return nil }
    }
    return total
  }

  /// Without holes, and without the rest of the last block.
  private static func allocatedBytes(_ status: stat) -> Int {
    min(Int(status.st_size), Int(status.st_blocks) * 512)
  }
}
