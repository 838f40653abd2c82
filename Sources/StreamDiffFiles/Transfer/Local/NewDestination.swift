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
    self.init(ofDirectory: mode & ~(directory.accessListBits(of: mode) ?? 0))
  }
}

/// A directory that a plain pull creates. The source's hello, which precedes every file, says whether it must be private.
///
/// Until then the directory has `undecidedMode`. If the pull is killed, the next one recognizes that, and decides in its place.
final class NewDestination: Sendable {
  /// Private and sticky. Nobody chooses this mode, because the sticky bit has no effect where only the owner can write.
  private static let undecidedMode: mode_t = 0o1700

  private let path: String
  private let hasMode: Atomic<Bool> = Atomic(false)

  /// - Returns: `nil` if the destination exists, or gets its mode otherwise.
  init?(_ dest: TransferLocation, _ kind: KeyspaceKind, _ rules: PullRules) {
    let isPlain: Bool = rules.records != nil && rules.singleFile == nil && !rules.isArchive && !rules.isDryRun
    let isNew: Bool = !dest.exists || rules.claim?.hasCreatedDestination == true
    guard kind == .directory, isPlain, !dest.isStream, isNew || Self.isUndecided(dest.name) else {
      return nil
    }
    path = dest.name
  }

  /// Creates the directory with `undecidedMode`. Where that mode cannot be set or undone, the sink creates an ordinary one.
  func create() {
    let name = PathText.cString(path)
    guard mkdir(name, Self.undecidedMode) == 0, let status = PathText.status(path) else { return }
    if !Self.hasUndecidedMode(status) { rmdir(name) }
  }

  func settingMode(after handshake: Handshake) -> Handshake {
    handshake.followed { [self] hello, _ in
      if !hasMode.load(ordering: .relaxed) { try set(hello.topMode ?? .open) }
      hasMode.store(true, ordering: .relaxed)
      return .accept
    }
  }

  /// Removes the empty directory of a pull that has got no hello. The next pull would take its mode for the user's choice.
  func removeIfUndecided() {
    if !hasMode.load(ordering: .relaxed) { rmdir(PathText.cString(path)) }
  }

  private func set(_ mode: TopMode) throws(FileError) {
    let directory = try TreeLocation(directory: path).openDirectory(O_RDONLY)
    let status = try directory.status(path: path)
    let present = UInt16(status.st_mode & 0o7777)
    var widest: UInt16 = present
    if Self.hasUndecidedMode(status) { widest = try usualMode(in: directory) | present & UInt16(S_ISGID) }
    let wanted: UInt16 = widest & (mode.bits | 0o7000)
    if wanted != present { _ = try directory.setMode(wanted, path: path) }
  }

  /// The rights that the umask or a default ACL leaves to a new entry.
  private func usualMode(in directory: OpenFile) throws(FileError) -> UInt16 {
    let name = PathText.cString(PathText.string(TemporaryName.make(.random(in: 0 ... .max))))
    let descriptor = openat(directory.descriptor, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o777)
    guard descriptor >= 0 else { throw .system("create a file", path: path) }
    defer { unlinkat(directory.descriptor, name, 0) }
    return UInt16(try OpenFile(owning: descriptor).status(path: path).st_mode & 0o777)
  }

  private static func isUndecided(_ path: String) -> Bool {
    guard let status = PathText.status(path), hasUndecidedMode(status) else { return false }
    return (try? RootedDirectory(directory: path).names(in: []))?.isEmpty == true
  }

  private static func hasUndecidedMode(_ status: stat) -> Bool {
    guard status.st_mode & 0o1777 == undecidedMode, status.st_uid == geteuid() else { return false }
    // chmod(2) clears an inherited set-group-ID bit, unless the caller belongs to that group.
    guard status.st_mode & S_ISGID != 0, geteuid() != 0, status.st_gid != getegid() else { return true }
    var groups = [gid_t](repeating: 0, count: Int(max(0, getgroups(0, nil))))
    return getgroups(Int32(groups.count), &groups) > 0 && groups.contains(status.st_gid)
  }
}
