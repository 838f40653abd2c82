import Glibc
import StreamDiffCore
import Synchronization

/// Keeps the `DeathRecord` of a deployment as the target of the link `deaths`. Calls block.
///
/// A link reaches the disk with the file system's journal, so an ordinary update needs no sync for it. It exists only during
/// an attempt, and after a death. Errors are ignored, because the record must not keep a full disk from going back.
///
/// A power cut within the file system's commit interval may lose the mark. `--check` and `--exec` count their own
/// starts; see `AttemptRecord`.
final class DeathCounter: Sendable {
  private static let name: String = "deaths"

  private let path: String
  /// The record that this process has saved, while its attempt runs.
  private let running: Mutex<DeathRecord?> = Mutex(nil)

  init(ofDeploymentAt path: String) { self.path = path }

  private var link: String { "\(Deployment.statePath(in: path))/\(Self.name)" }

  var isRunning: Bool { running.withLock { $0 != nil } }

  /// What earlier processes have found. It takes no lock.
  var failure: MachineReport.Failure? { read().failure(memoryBytes: HostResources.memoryBytes) }

  /// Marks the start of an attempt. The caller holds the lock on DEST, so an earlier mark is that of a dead process.
  /// - Returns: the failure, if too many attempts have died.
  func begin(_ content: ReleasedContent, in deployment: Deployment) -> MachineReport.Failure? {
    var record = read()
    let hasDied = record.attempt != nil
    if hasDied { record.noteDeath(savedBytes: savedBytes(in: deployment), on: Self.host) }
    record.attempt = content
    running.withLock { running in
      write(record)
      running = record
    }
    if hasDied, let directory = try? deployment.root.file(Array(Deployment.state.utf8)) {
      withExtendedLifetime(directory) { _ = fsync(directory.descriptor) }
    }
    return record.failure(memoryBytes: HostResources.memoryBytes)
  }

  /// Notes that the attempt has ended in an orderly way, or is told to.
  func end() {
    running.withLock { running in
      guard var record = running.take() else { return }
      record.attempt = nil
      write(record)
    }
  }

  /// Forgets all deaths, because the target is live. The caller holds the lock on DEST.
  func reset() {
    running.withLock { running in
      running = nil
      write(DeathRecord())
    }
  }

  private func read() -> DeathRecord {
    var buffer = [CChar](repeating: 0, count: 512)
    let count = readlink(PathText.cString(link), &buffer, buffer.count)
    let bytes = buffer.prefix(max(0, count)).map { UInt8(truncatingIfNeeded: $0) }
    return DeathRecord(text: String(decoding: bytes, as: UTF8.self)) ?? DeathRecord()
  }

  private func write(_ record: DeathRecord) {
    _ = unlink(PathText.cString(link))
    if record != DeathRecord() { _ = symlink(record.text, PathText.cString(link)) }
  }

  /// The size of the next tree's own files, and of the downloads. The other files have a second name in the live tree.
  private func savedBytes(in deployment: Deployment) -> UInt64 {
    var total: UInt64 = 0
    let next = deployment.canContinueNext ? [deployment.nextPath] : []
    for directory in next + [deployment.statePath] {
      let tree = try? RootedDirectory(opening: TreeLocation(directory: directory))
      tree?.forEachFile(skipping: { _ in false }) { _, status in
        guard status.st_nlink == 1 else { return }
        // A file may have its final size before it has its content.
        total += UInt64(clamping: min(Int(status.st_size), Int(status.st_blocks) * 512))
      }
    }
    return total
  }

  private static var host: DeathRecord.Host {
    DeathRecord.Host(
      boot: SHA256.digest(ProcFileSystem.contents(of: "sys/kernel/random/boot_id")).shortened,
      memoryKills: ProcFileSystem.counters(in: "vmstat")["oom_kill"] ?? 0)
  }
}
