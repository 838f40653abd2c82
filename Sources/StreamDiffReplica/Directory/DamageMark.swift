package import Logging
import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// An empty file that tells the next start that a read has met damage, and that no scrub has passed since.
///
/// The list of damaged values is only in memory. Without the mark, a push after a restart would inherit them.
final class DamageMark: Sendable {
  private let path: String
  private let fileSystem: any FileSystem
  private let logger: Logger
  private let exists: Mutex<Bool>

  init(in directory: String, _ fileSystem: any FileSystem, logger: Logger) {
    path = directory + "/damage-found"
    self.fileSystem = fileSystem
    self.logger = logger
    var isFound = true
    do { isFound = try fileSystem.readFile(path, limit: 4096) != nil } catch {
      logger.warning("cannot tell whether the last process has found damage: \(error)")
    }
    exists = Mutex(isFound)
  }

  var isSet: Bool { exists.withLock { $0 } }

  /// Blocks if the value changes. A disk that refuses the change gets no second attempt.
  func set(_ isDamaged: Bool) {
    exists.withLock { exists in
      guard exchange(&exists, with: isDamaged) != isDamaged else { return }
      do throws(StorageError) {
        if isDamaged {
          try fileSystem.replaceFile(path, with: [])
        } else {
          try fileSystem.renameDurably(path, to: path + ".last")
        }
      } catch {
        logger.warning("cannot record whether the state has damage: \(error)")
      }
    }
  }
}

extension SteppedReplica {
  /// Keeps a `DamageMark` in the data directory. Call it before the first step.
  package func rememberDamage(_ configuration: ReplicaConfiguration, logger: Logger) {
    let mark = DamageMark(in: configuration.directory, configuration.fileSystem, logger: logger)
    if mark.isSet { store.damagedFiles.addUnlisted(in: nil) }
    status.markDamage.set(mark.set)
  }
}
