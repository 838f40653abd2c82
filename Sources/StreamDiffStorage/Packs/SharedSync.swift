import Synchronization

/// Lets several appends to a pack share one sync. No log entry may name their bytes before `LogPacks.complete` has succeeded.
package final class SharedSync: Sendable {
  /// By path. Only a descriptor that was open before the writes is sure to learn that one of them has failed.
  private let files: Mutex<[String: any File]> = Mutex([:])

  package init() {}

  func file(at path: String, on fileSystem: any FileSystem) throws(StorageError) -> any File {
    try files.withLock { (files) throws(StorageError) in
      if let file = files[path] { return file }
      let file: any File = try fileSystem.open(path, .write)
      files[path] = file
      return file
    }
  }

  func sync() throws(StorageError) {
    for file in files.withLock({ Array($0.values) }) { try file.sync(.packData) }
  }
}
