import Logging
import StreamDiffCore
import StreamDiffStorage

/// Keeps a `ScrubCheckpoint` in the data directory, and converts between its times of day and the process's own clock.
///
/// Losing the file costs only the progress of one pass, so no failure here stops the replica.
struct ScrubFile {
  /// A checkpoint on the process's own clock. What happened before the process started has a negative time.
  struct Progress {
    let began: Duration
    let lastCompleted: Duration?
    let position: ScrubPosition?
  }

  private let path: String
  private let fileSystem: any FileSystem
  private let wallClock: @Sendable () -> KeyDeadline
  private let logger: Logger
  private var isFailing: Bool = false

  /// - Returns: `nil` for a replica that does not know the time of day.
  init?(of configuration: ReplicaConfiguration, logger: Logger) {
    guard let wallClock = configuration.wallClock else { return nil }
    path = configuration.directory + "/scrub"
    fileSystem = configuration.fileSystem
    self.wallClock = wallClock
    self.logger = logger
  }

  /// Blocks.
  func load(now: Duration) -> Progress? {
    let bytes: [UInt8]?
    do { bytes = try fileSystem.readFile(path, limit: ScrubCheckpoint.maximumBytes) } catch {
      logger.warning("the scrub begins a new pass, because it cannot read its progress: \(error)")
      return nil
    }
    guard let bytes else { return nil }
    guard let saved = ScrubCheckpoint(decoding: bytes) else {
      logger.warning("the scrub begins a new pass, because \(path) is damaged or from a later release")
      return nil
    }
    let today = wallClock()
    // The time of day may have been set back.
    func ownTime(_ time: KeyDeadline) -> Duration { now - (today - min(time, today)) }
    return Progress(
      began: ownTime(saved.began), lastCompleted: saved.lastCompleted.map(ownTime), position: saved.position)
  }

  /// Blocks.
  mutating func save(_ progress: Progress, now: Duration) {
    let today = wallClock()
    let checkpoint = ScrubCheckpoint(
      began: today + (progress.began - now), lastCompleted: progress.lastCompleted.map { today + ($0 - now) },
      position: progress.position)
    do {
      try fileSystem.replaceFile(path, with: checkpoint.encode())
      isFailing = false
    } catch {
      if !isFailing { logger.warning("cannot save the progress of the scrub: \(error)") }
      isFailing = true
    }
  }
}
