import Glibc
import StreamDiffCore
import Synchronization

extension TopMode {
  /// - Returns: `nil` unless the path leads to a directory.
  init?(ofDirectoryAt path: String) {
    guard let directory = try? TreeLocation(directory: path).openDirectory(O_RDONLY),
      let status = try? directory.status(path: path)
    else { return nil }
    let mode = UInt16(status.st_mode & 0o777)
    let list = try? directory.accessList(path: path)
    self.init(ofDirectory: list?.narrowing(mode) ?? mode)
  }
}

/// A directory that a plain pull creates. The source's hello, which precedes every file, says whether it must be private.
final class NewDestination: Sendable {
  private let path: String
  private let hasMode: Atomic<Bool> = Atomic(false)

  /// - Returns: `nil` if the destination exists, or gets its mode otherwise.
  init?(_ dest: TransferLocation, _ kind: KeyspaceKind, _ rules: PullRules) {
    let isPlain: Bool = rules.records != nil && !rules.isArchive && !rules.isDryRun
    let isNew: Bool = !dest.exists || rules.claim?.hasCreatedDestination == true
    guard kind == .directory, isPlain, !dest.isStream, isNew else { return nil }
    path = dest.name
  }

  func settingMode(after handshake: Handshake) -> Handshake {
    handshake.followed { [self] hello, _ in
      if !hasMode.load(ordering: .relaxed), let mode = hello.topMode { try narrow(to: mode) }
      hasMode.store(true, ordering: .relaxed)
      return .accept
    }
  }

  /// Removes the empty directory of a pull that has got no hello. The next pull would take its mode for the user's choice.
  func removeIfUndecided() {
    if !hasMode.load(ordering: .relaxed) { rmdir(PathText.cString(path)) }
  }

  private func narrow(to mode: TopMode) throws(FileError) {
    let directory = try TreeLocation(directory: path).openDirectory(O_RDONLY)
    let present = UInt16(try directory.status(path: path).st_mode & 0o7777)
    let narrowed: UInt16 = present & (mode.bits | 0o7000)
    if narrowed != present { _ = try directory.setMode(narrowed, path: path) }
  }
}
