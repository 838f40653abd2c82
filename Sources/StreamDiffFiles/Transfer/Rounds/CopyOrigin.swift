import StreamDiffCore

/// Remembers in the user's state from which history a destination that is written in place has its content. Calls block.
///
/// The file has one line, in the form of `PullClient.publisher`. A pull that cannot read or write it goes on without it.
struct CopyOrigin: Sendable {
  private static let suffix: String = ".origin"
  private static let fileBytes: Int = 1024
  /// Beyond this number, the least recently used files go.
  private static let maximumFiles: Int = 4096

  private let path: String
  private let keyspace: KeyspaceName
  private let directory: String
  private let deletesOtherFiles: Bool

  /// - Returns: `nil` unless a server's keyspace is pulled to a path, by a user with a state directory.
  init?(of job: PullJob) {
    guard case .path(let path) = job.destination, let keyspace = job.source.followedKeyspace,
      let directory = job.options.stateDirectory
    else { return nil }
    self.path = path
    self.keyspace = keyspace
    self.directory = directory
    deletesOtherFiles = job.options.deletesOtherFiles
  }

  /// - Returns: `nil` if the destination is missing or empty, and so has nothing to lose.
  func read() -> CopyMachine.Origin? {
    guard let (files, name) = entry, let bytes = files.read(name, limit: Self.fileBytes) else { return nil }
    let line = String(decoding: bytes, as: UTF8.self)
    guard line.hasPrefix("\(keyspace) "), Self.names(in: path)?.isEmpty != true else { return nil }
    return StreamDiffClient.origin(ofPublisher: line)
  }

  func write(_ origin: CopyMachine.Origin) {
    guard let (files, name) = entry, let root = origin.content.root else { return }
    let line =
      "\(keyspace) \(origin.trail.history) \(origin.trail.index.rawValue) \(origin.content.version) \(root)"
    let former = files.peek(name, limit: Self.fileBytes)
    guard former != Array(line.utf8), PrivateDirectory.create(directory) else { return }
    try? files.write(Array(line.utf8), as: name, isDurable: false)
    guard former == nil, Self.names(in: directory)?.count ?? 0 > Self.maximumFiles else { return }
    files.prune(keepingFiles: Self.maximumFiles / 2, bytes: Self.maximumFiles * Self.fileBytes)
  }

  /// `nil` if the destination is missing, or if the pull would delete the file.
  private var entry: (files: PrivateDirectory, name: Digest)? {
    guard let root = PathText.resolved(path) else { return nil }
    let own = "\(ScanCacheFile.resolve(directory) ?? directory)/"
    if deletesOtherFiles, root == "/" || own.hasPrefix("\(root)/") { return nil }
    return (PrivateDirectory(directory, suffix: Self.suffix), SHA256.digest(PathText.bytes(root)))
  }

  /// - Returns: `nil` unless the path is a directory.
  private static func names(in path: String) -> [[UInt8]]? {
    try? RootedDirectory(opening: TreeLocation(directory: path)).names(in: [])
  }
}
