import Glibc
import StreamDiffCore

/// What a version has at the shared paths, where each tree has a link instead.
///
/// An application may need the directories, so they are created in `DEST/shared`. The files never arrive.
struct HiddenEntries: Sendable {
  /// Only there to keep their directories in Git.
  private static let placeholders: [[UInt8]] = [".gitignore", ".gitkeep", ".keep"].map { Array($0.utf8) }
  private static let keysPerRead: Int = 500
  /// For each shared path. Its further entries are not seen.
  private static let maximumReads: Int = 40

  /// Parents come first.
  private(set) var directories: [[UInt8]] = []
  private(set) var files: [[UInt8]] = []
  /// Changes with the names and the content of `files`.
  private(set) var fingerprint: Int = 0

  init() {}

  /// Reads only keys, and of a large file only the first ones.
  init(at shared: [LocalPaths.Shared], in keyspace: KeyspaceName, of client: any PullClient) async throws {
    var hasher = Hasher()
    for top in shared.flatMap({ [$0.path, $0.path + [UInt8(ascii: "/")]] }) {
      guard try await client.keys(after: top, limit: 1, in: keyspace).first == DirectoryKey.record(top) else {
        continue
      }
      let prefix = DirectoryKey.isDirectory(top) ? top : DirectoryKey.record(top)
      var after = top
      for _ in 0..<Self.maximumReads {
        let keys = try await client.keys(after: after, limit: Self.keysPerRead, in: keyspace).prefix {
          $0.starts(with: prefix)
        }
        for key in keys { add(key, to: &hasher) }
        guard keys.count >= Self.keysPerRead, let last = keys.last else { break }
        after = DirectoryKey.path(of: last) + [0, 0xff]
      }
    }
    fingerprint = hasher.finalize()
  }

  private mutating func add(_ key: [UInt8], to hasher: inout Hasher) {
    let path = Array(DirectoryKey.path(of: key))
    if DirectoryKey.isDirectory(path) { return directories.append(path) }
    guard !Self.placeholders.contains(Array(BytePath(path).name)) else { return }
    if DirectoryKey.isRecord(key) { files.append(path) }
    hasher.combine(key)
  }

  /// Creates the missing directories, each with its parent's owner and mode. It follows no link below `DEST/shared`, and
  /// changes nothing that exists. Blocks.
  /// - Returns: the first failure.
  func createDirectories(in deployment: String) -> FileError? {
    guard !directories.isEmpty else { return nil }
    let place = "\(deployment)/\(Deployment.shared.dropLast())"
    var failure: FileError?
    for directory in directories where !PathText.exists("\(place)/\(PathText.string(directory))") {
      do throws(FileError) {
        try Self.create(directory, in: RootedDirectory(opening: TreeLocation(directory: place)))
      } catch {
        failure = failure ?? error
      }
    }
    return failure
  }

  private static func create(_ directory: [UInt8], in shared: RootedDirectory) throws(FileError) {
    let shown = shared.display(directory)
    let (parent, name) = try shared.parent(of: directory)
    let model = try parent.status(path: shown)
    guard withCString(name, { mkdirat(parent.descriptor, $0, 0o700) }) == 0 else {
      throw .system("mkdir", path: shown)
    }
    // The parent's owner may have put another directory under that name meanwhile.
    let descriptor = withCString(name) {
      openat(parent.descriptor, $0, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
    }
    guard descriptor >= 0 else { throw .system("open", path: shown) }
    let created = OpenFile(owning: descriptor)
    let status = try created.status(path: shown)
    guard status.st_mode & 0o077 == 0,
      try RootedDirectory.names(in: created, path: shown).isEmpty
    else { throw shared.changed(directory) }
    let hasOwner = status.st_uid == model.st_uid && status.st_gid == model.st_gid
    let ownerFailure: FileError? =
      hasOwner || fchown(created.descriptor, model.st_uid, model.st_gid) == 0
      ? nil : .system("chown", path: shown)
    // A member of the group can still give the directory to that group.
    if ownerFailure != nil { _ = fchown(created.descriptor, .max, model.st_gid) }
    guard fchmod(created.descriptor, model.st_mode & 0o7777) == 0 else { throw .system("chmod", path: shown) }
    if let ownerFailure { throw ownerFailure }
  }
}
