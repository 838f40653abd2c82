package import StreamDiffStorage

extension DataDirectory {
  package static let layoutName: String = "layout"
  private static let packedLayout: [UInt8] = Array("packs\n".utf8)

  /// Whether the states of the directory store new pieces in packs.
  package static func usesPacks(in path: String, _ fileSystem: any FileSystem) throws(StorageError) -> Bool {
    let file: String = path + "/" + layoutName
    guard let layout = try fileSystem.readFile(file, limit: 4096) else { return false }
    guard layout == packedLayout else {
      throw StorageError(.damaged, path: file, "this file must contain \"packs\": put it back")
    }
    return true
  }

  /// Earlier releases refuse the directory from then on.
  package func turnOnPacks(_ fileSystem: any FileSystem) throws(StorageError) {
    try Self.allowPacks(in: path, fileSystem)
    if try !Self.usesPacks(in: path, fileSystem) { try Self.notePacks(in: path, fileSystem) }
  }

  static func notePacks(in path: String, _ fileSystem: any FileSystem) throws(StorageError) {
    try fileSystem.replaceFile(path + "/" + layoutName, with: packedLayout)
  }
}
