import Glibc
import StreamDiffCore

/// The file of a `DeploymentRecord`. Calls block.
///
/// It is readable for all who can enter its directory, so that a pull under `sudo` does not lock the follower out.
struct RecordFile {
  private static let maximumBytes: Int = 1 << 20

  private let directory: String
  private var path: String { "\(directory)/record" }

  init(ofDeploymentAt path: String) { directory = Deployment.statePath(in: path) }

  /// Takes no lock.
  func read() -> DeploymentRecord {
    guard PathText.exists(path) else { return DeploymentRecord() }
    return (try? bytes()).flatMap(DeploymentRecord.init(decoding:))
      ?? DeploymentRecord(unreadableAt: PathText.display(path))
  }

  /// Replaces the file atomically and durably. The caller holds the lock of the deployment.
  func write(_ record: DeploymentRecord) throws {
    let parent = try TreeLocation(directory: directory).openDirectory(O_RDONLY)
    defer { extendLifetime(parent) }
    unlinkat(parent.descriptor, "record.new", 0)
    let descriptor = openat(parent.descriptor, "record.new", O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o644)
    guard descriptor >= 0 else { throw FileError.system("create", path: path) }
    let file = OpenFile(owning: descriptor)
    defer { extendLifetime(file) }
    _ = try file.setMode(0o644, path: path)
    try record.encode().withUnsafeBytes { try file.write($0, at: 0, path: path) }
    guard fsync(descriptor) == 0, renameat(parent.descriptor, "record.new", parent.descriptor, "record") == 0,
      fsync(parent.descriptor) == 0
    else { throw FileError.system("save", path: path) }
  }

  private func bytes() throws -> [UInt8] {
    let file = try RootedDirectory(opening: TreeLocation(directory: directory)).file(Array("record".utf8))
    var bytes = [UInt8](repeating: 0, count: min(Int(try file.status(path: path).st_size), Self.maximumBytes))
    _ = try bytes.withUnsafeMutableBytes { try file.read(into: $0, at: 0, path: path) }
    return bytes
  }
}
