import StreamDiffCore
package import StreamDiffStorage

/// The files that say what a directory may contain: `format`, `mode`, `layout` and `history-layout`.
extension DataDirectory {
  static let firstFormat: Int = 1
  /// The format to which a start raises a directory. The former release can open it.
  static let newestFormat: Int = 12
  /// The first format with a group's members.
  private static let groupFormat: Int = 2
  /// The first format whose log may name another state than the first.
  private static let copyFormat: Int = 3
  /// The first format with the file `mode`.
  private static let modeFormat: Int = 4
  /// The first format with the file `history-layout`.
  private static let historyLayoutFormat: Int = 11

  private static let modeName: String = "mode"
  private static let layoutName: String = "layout"
  private static let historyLayoutName: String = "history-layout"
  private static let packedLayout: [UInt8] = Array("packs\n".utf8)
  private static let databaseLayout: [UInt8] = Array("database\n".utf8)
  /// The files that accompany `format`.
  package static let formatCompanions: [String] = [modeName, layoutName, historyLayoutName]

  /// Gives the directory `newestFormat`, with packs. The directory is valid after each step, and a repetition completes an
  /// interrupted call.
  /// - Returns: the format that it had; `nil` if nothing has changed.
  @discardableResult
  static func raiseFormat(of path: String, _ fileSystem: any FileSystem) throws(StorageError) -> Int? {
    let format = try format(of: path, fileSystem) ?? 0
    let missing = try missingLayouts(in: path, fileSystem)
    guard format < newestFormat || !missing.isEmpty else { return nil }
    // The new format requires these two files, and the old one ignores them.
    if format < modeFormat { try setMode(isGroups: format >= groupFormat, in: path, fileSystem) }
    if missing.contains(historyLayoutName) { try notePacks(historyLayoutName, in: path, fileSystem) }
    if format < newestFormat {
      try fileSystem.replaceFile(path + "/format", with: formatText(newestFormat))
    }
    // This file takes effect in any format, so it comes last.
    if missing.contains(layoutName) { try notePacks(layoutName, in: path, fileSystem) }
    return format
  }

  /// Call it before the log first names a state that needs a copy. It writes nothing if the format permits that already,
  /// because the disk may be full.
  static func allowCopies(in path: String, _ fileSystem: any FileSystem) throws(StorageError) {
    if try format(of: path, fileSystem) ?? 0 < copyFormat { try raiseFormat(of: path, fileSystem) }
  }

  /// Writes the `formatCompanions` of a single server.
  static func writeFormatCompanions(in path: String, _ fileSystem: any FileSystem) throws(StorageError) {
    try setMode(isGroups: false, in: path, fileSystem)
    try notePacks(historyLayoutName, in: path, fileSystem)
    try notePacks(layoutName, in: path, fileSystem)
  }

  /// The names of the layout files that do not announce packs yet.
  /// - Throws: `.damaged`, naming the file.
  static func missingLayouts(in path: String, _ fileSystem: any FileSystem) throws(StorageError) -> [String] {
    let (file, historyFile) = (path + "/" + layoutName, path + "/" + historyLayoutName)
    let layout = try fileSystem.readFile(file, limit: 4096)
    guard layout == nil || layout == packedLayout else {
      throw StorageError(.damaged, path: file, "this file must contain \"packs\": put it back")
    }
    let missing: [String] = layout == nil ? [layoutName] : []
    guard try format(of: path, fileSystem) ?? 0 >= historyLayoutFormat else {
      return missing + [historyLayoutName]
    }
    let history = try fileSystem.readFile(historyFile, limit: 4096)
    if history == packedLayout { return missing }
    guard history == databaseLayout else {
      throw StorageError(
        .damaged, path: historyFile, "this file must contain \"packs\" or \"database\": put it back")
    }
    return missing + [historyLayoutName]
  }

  private static func notePacks(_ name: String, in path: String, _ fileSystem: any FileSystem)
    throws(StorageError)
  {
    try fileSystem.replaceFile(path + "/" + name, with: packedLayout)
  }

  /// Whether the directory is, or was about to become, that of a group's member.
  package func isGroups(_ fileSystem: any FileSystem) throws(StorageError) -> Bool {
    let format = try Self.format(of: path, fileSystem) ?? 0
    guard format >= Self.modeFormat else { return format >= Self.groupFormat }
    let file = path + "/" + Self.modeName
    let mode = try fileSystem.readFile(file, limit: 4096)
    guard mode == Self.mode(isGroups: true) || mode == Self.mode(isGroups: false) else {
      throw StorageError(
        .damaged, path: file,
        "this file must contain \"group\" or \"alone\", because \(path)/format says \(format): put it back")
    }
    return mode == Self.mode(isGroups: true)
  }

  /// Notes that a group's members will be in the log.
  func prepareForGroup(_ fileSystem: any FileSystem) throws(StorageError) {
    guard try !isGroups(fileSystem) else { return }
    try Self.raiseFormat(of: path, fileSystem)
    try Self.setMode(isGroups: true, in: path, fileSystem)
  }

  private static func mode(isGroups: Bool) -> [UInt8] { Array((isGroups ? "group\n" : "alone\n").utf8) }

  private static func setMode(isGroups: Bool, in path: String, _ fileSystem: any FileSystem)
    throws(StorageError)
  {
    try fileSystem.replaceFile(path + "/" + modeName, with: mode(isGroups: isGroups))
  }
}
