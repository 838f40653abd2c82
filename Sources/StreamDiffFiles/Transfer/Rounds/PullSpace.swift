/// Where the source of a pull may keep files. The destination may be the only writable place. Calls block.
package struct PullSpace: Sendable {
  /// `nil` for a stream or a database.
  private let path: String?
  private let layout: (any PullLayout)?
  private let isDryRun: Bool

  package init(of destination: TransferLocation, _ options: PullOptions) {
    path = if case .path(let path) = destination { path } else { nil }
    layout = options.layout
    isDryRun = options.isDryRun
  }

  package var spool: SpoolSpace { path.map { SpoolSpace(near: $0) } ?? .temporary }

  /// A deployment keeps its downloads in DEST, and any other pull in the user's cache. A dry run leaves none.
  package func openDownloads(cacheDirectory: String?) -> SavedDownloads {
    guard let path, !isDryRun else { return SavedDownloads(for: "", in: [], or: spool) }
    var directories: [String] = []
    if let layout { directories.append(layout.stateDirectory(in: path)) }
    if let cacheDirectory, layout != nil || PrivateDirectory.create(cacheDirectory) {
      directories.append(cacheDirectory)
    }
    // DEST may not exist yet, so its links are not resolved.
    let start = path.hasPrefix("/") ? "" : PathText.resolved(".") ?? ""
    let components = "\(start)/\(path)".split(separator: "/").filter { $0 != "." }
    return SavedDownloads(for: components.joined(separator: "/"), in: directories, or: spool)
  }
}
