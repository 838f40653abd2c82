package import StreamDiffCore
package import StreamDiffStorage

extension PieceLayout {
  /// The first format of a data directory that allows this layout; `nil` if all do.
  package var directoryFormat: Int? {
    switch self {
    case .database: nil
    case .packs: DataDirectory.packsFormat
    case .packsWithHistory: DataDirectory.packedHistoryFormat
    }
  }
}

extension DataDirectory {
  package static let layoutName: String = "layout"
  private static let packedLayout: [UInt8] = Array("packs\n".utf8)
  private static let historyLayoutName: String = "history-layout"
  private static let databaseLayout: [UInt8] = Array("database\n".utf8)

  /// Whether the states of the directory store new pieces in packs.
  static func usesPacks(in path: String, _ fileSystem: any FileSystem) throws(StorageError) -> Bool {
    let file: String = path + "/" + layoutName
    guard let layout = try fileSystem.readFile(file, limit: 4096) else { return false }
    guard layout == packedLayout else {
      throw StorageError(.damaged, path: file, "this file must contain \"packs\": put it back")
    }
    return true
  }

  /// The layout that the states of the directory get.
  package static func layout(in path: String, _ fileSystem: any FileSystem) throws(StorageError)
    -> PieceLayout
  {
    let usesPacks = try usesPacks(in: path, fileSystem)
    if try packsHistory(in: path, fileSystem) { return .packsWithHistory }
    return usesPacks ? .packs : .database
  }

  /// Format 10 says so by itself. A directory without packs can reach the later formats too, so those have a file for it.
  static func packsHistory(in path: String, _ fileSystem: any FileSystem) throws(StorageError) -> Bool {
    let format = try format(of: path, fileSystem) ?? 0
    guard format >= batchesFormat else { return format == packedHistoryFormat }
    let file = path + "/" + historyLayoutName
    let layout = try fileSystem.readFile(file, limit: 4096)
    guard layout == packedLayout || layout == databaseLayout else {
      throw StorageError(
        .damaged, path: file, "this file must contain \"packs\" or \"database\": put it back")
    }
    return layout == packedLayout
  }

  static func noteHistoryLayout(isPacked: Bool, in path: String, _ fileSystem: any FileSystem)
    throws(StorageError)
  {
    try fileSystem.replaceFile(path + "/" + historyLayoutName, with: isPacked ? packedLayout : databaseLayout)
  }

  /// Releases without the layout refuse the directory from then on. A higher layout stays.
  package func raise(to layout: PieceLayout, _ fileSystem: any FileSystem) throws(StorageError) {
    guard layout > .database else { return }
    try Self.allow(layout, in: path, fileSystem)
    if try !Self.usesPacks(in: path, fileSystem) { try Self.notePacks(in: path, fileSystem) }
  }

  static func notePacks(in path: String, _ fileSystem: any FileSystem) throws(StorageError) {
    try fileSystem.replaceFile(path + "/" + layoutName, with: packedLayout)
  }
}
