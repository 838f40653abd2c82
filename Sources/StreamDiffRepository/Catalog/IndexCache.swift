import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// Keeps tables and indexes on the local disk as they are stored, so those of an encrypted repository stay encrypted. A copy
/// is checked like a download. Failures only cost time, and are ignored. Calls block.
final class IndexCache: Sendable {
  private static let maximumFiles = 4096
  private static let maximumBytes = 1 << 30
  /// The cache may exceed its limits by this many files, or by about 64 MiB.
  private static let savesPerPrune = 64
  private static let bytesPerPrune = 64 << 20

  private let directory: PrivateDirectory
  /// What has been saved since the last prune. The first save of a process prunes.
  private let saved = Mutex((files: savesPerPrune, bytes: 0))

  init(directory: String) { self.directory = PrivateDirectory(directory, suffix: ".object") }

  func load(_ object: ObjectReference) -> [UInt8]? {
    guard let stored = directory.read(object.digest, limit: object.bytes), (try? object.check(stored)) != nil
    else {
      return nil
    }
    return stored
  }

  func save(_ stored: [UInt8], as object: ObjectReference) {
    try? directory.write(stored, as: object.digest, isDurable: false)
    let isDue = saved.withLock { saved in
      saved = (saved.files + 1, saved.bytes + stored.count)
      guard saved.files > Self.savesPerPrune || saved.bytes > Self.bytesPerPrune else { return false }
      saved = (0, 0)
      return true
    }
    if isDue { directory.prune(keepingFiles: Self.maximumFiles, bytes: Self.maximumBytes) }
  }
}
