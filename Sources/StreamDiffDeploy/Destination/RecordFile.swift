import Glibc

/// The files of a `DeploymentRecord`: `record`, `attempts` for its `AttemptRecord`, `trial` for its `TrialRecord`, `failures`
/// for its `FailureRecord`, and `runs` for its `RunRecord`; also `channel`, for `ChannelMemory`, and `machine`, for
/// `MachineReport.machineID` in hexadecimal. Calls block.
///
/// Each has a second file with the suffix `.new`. A write overwrites that one and then exchanges the two, so it needs no new
/// block on a full disk. They are readable for all who can enter their directory, so that a pull under `sudo` does not lock
/// the follower out.
struct RecordFile {
  private static let maximumBytes: Int = 1 << 20
  private static let names: (record: String, attempts: String) = ("record", "attempts")
  private static let channelName: String = "channel"
  private static let machineName: String = "machine"
  private static let trialName: String = "trial"
  private static let failuresName: String = "failures"
  private static let runsName: String = "runs"

  private let directory: String

  init(ofDeploymentAt path: String) { directory = Deployment.statePath(in: path) }

  /// Takes no lock.
  func read() -> DeploymentRecord {
    let path = "\(directory)/\(Self.names.record)"
    var record =
      !PathText.exists(path)
      ? DeploymentRecord()
      : read(Self.names.record, as: DeploymentRecord.init(decoding:))
        ?? DeploymentRecord(unreadableAt: PathText.display(path))
    record.attempts = read(Self.names.attempts, as: AttemptRecord.init(decoding:)) ?? AttemptRecord()
    record.trial = readTrial()
    if PathText.exists("\(directory)/\(Self.failuresName)") {
      record.failures = read(Self.failuresName, as: FailureRecord.init(decoding:)) ?? FailureRecord()
    }
    // After a power cut, only the former file may be whole.
    for name in [Self.runsName, "\(Self.runsName).new"] where PathText.exists("\(directory)/\(name)") {
      guard let runs = read(name, as: RunRecord.init(decoding:)), runs != RunRecord() else { continue }
      record.runs = runs
      break
    }
    return record
  }

  private func readTrial() -> TrialRecord? {
    guard PathText.exists("\(directory)/\(Self.trialName)") else { return nil }
    return read(Self.trialName, as: TrialRecord.init(decoding:))
  }

  /// The good tree, if `current` is on trial on a machine without `--exec`.
  func treeBeforeTrial(of current: TreeName?) -> TreeName? {
    guard let trial = readTrial(), trial.tree == current?.description else { return nil }
    return trial.former.flatMap { TreeName($0.utf8) }
  }

  /// Replaces the files atomically, and all but `runs` durably. The caller holds the lock of the deployment.
  func write(_ record: DeploymentRecord) throws {
    let parent = try TreeLocation(directory: directory).openDirectory(O_RDONLY)
    defer { extendLifetime(parent) }
    var failure: (any Error)?
    for (name, bytes) in [
      (Self.names.record, record.encode()), (Self.names.attempts, record.attempts.encode()),
      (Self.trialName, record.trial?.encode() ?? []), (Self.failuresName, record.failures.encode()),
      (Self.runsName, record.runs.encode()),
    ]
    where (try? self.bytes(of: name)) ?? [] != bytes {
      do { try replace(name, by: bytes, in: parent) } catch { failure = error }
    }
    if let failure { throw failure }
  }

  func readChannel() -> [UInt8]? { try? bytes(of: Self.channelName) }

  /// The caller holds the lock of the deployment.
  func write(channel: [UInt8]) throws { try replace(Self.channelName, by: channel) }

  func readMachineID() -> UInt64? {
    read(Self.machineName) { UInt64(String(decoding: $0, as: UTF8.self), radix: 16) }
  }

  /// The caller holds the lock of the deployment.
  func write(machineID: UInt64) throws {
    try replace(Self.machineName, by: Array(String(machineID, radix: 16).utf8))
  }

  private func replace(_ name: String, by bytes: [UInt8]) throws {
    let parent = try TreeLocation(directory: directory).openDirectory(O_RDONLY)
    defer { extendLifetime(parent) }
    try replace(name, by: bytes, in: parent)
  }

  private func read<Value>(_ name: String, as decode: ([UInt8]) -> Value?) -> Value? {
    // Two writes of another pull may have overwritten the file that this one has opened.
    (0..<3).lazy.compactMap { _ in try? bytes(of: name) }.compactMap(decode).first
  }

  private func replace(_ name: String, by bytes: [UInt8], in parent: OpenFile) throws {
    let spare = "\(name).new"
    let isDurable = name != Self.runsName
    try overwrite(spare, with: bytes, in: parent, syncing: isDurable)
    let isExchanged = parent.exchange(Array(spare.utf8)[...], with: Array(name.utf8)[...], in: parent)
    guard isExchanged || renameat(parent.descriptor, spare, parent.descriptor, name) == 0,
      !isDurable || fsync(parent.descriptor) == 0
    else { throw FileError.system("save", path: "\(directory)/\(name)") }
    if !isExchanged { try? overwrite(spare, with: bytes, in: parent, syncing: isDurable) }
  }

  private func overwrite(_ name: String, with bytes: [UInt8], in parent: OpenFile, syncing: Bool) throws {
    let path = "\(directory)/\(name)"
    var status = stat()
    let exists = fstatat(parent.descriptor, name, &status, AT_SYMLINK_NOFOLLOW) == 0
    // A backup may have given the file a second name.
    let isOwn =
      exists && status.st_mode & S_IFMT == S_IFREG && status.st_uid == geteuid() && status.st_nlink == 1
    if !isOwn { unlinkat(parent.descriptor, name, 0) }
    let flags = O_WRONLY | O_NOFOLLOW | O_CLOEXEC | (isOwn ? 0 : O_CREAT | O_EXCL)
    let descriptor = openat(parent.descriptor, name, flags, 0o644)
    guard descriptor >= 0 else { throw FileError.system("create", path: path) }
    let file = OpenFile(owning: descriptor)
    defer { extendLifetime(file) }
    _ = try file.setMode(0o644, path: path)
    try bytes.withUnsafeBytes { try file.write($0, at: 0, path: path) }
    guard ftruncate(descriptor, off_t(bytes.count)) == 0, !syncing || fsync(descriptor) == 0 else {
      throw FileError.system("save", path: path)
    }
  }

  private func bytes(of name: String) throws -> [UInt8] {
    let path = "\(directory)/\(name)"
    let file = try RootedDirectory(opening: TreeLocation(directory: directory)).file(Array(name.utf8))
    var bytes = [UInt8](repeating: 0, count: min(Int(try file.status(path: path).st_size), Self.maximumBytes))
    _ = try bytes.withUnsafeMutableBytes { try file.read(into: $0, at: 0, path: path) }
    return bytes
  }
}
