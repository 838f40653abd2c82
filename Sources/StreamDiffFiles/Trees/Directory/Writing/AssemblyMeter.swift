import StreamDiffCore
import Synchronization

/// Counts the bytes of the files that a pull assembles, whether they arrive or are copied from an old file.
final class AssemblyMeter: Sendable {
  /// A shorter copy is over before a person could read about it.
  private static let leastShownBytes: UInt64 = 64 << 20

  let written: Count = Count()
  private let copy: Mutex<(start: UInt64, bytes: UInt64)?> = Mutex(nil)

  /// Runs `body`, which copies so many bytes into one file.
  func copying(_ bytes: UInt64, _ body: () throws -> Void) rethrows {
    if bytes >= Self.leastShownBytes { copy.withLock { $0 = (written.value, bytes) } }
    defer { copy.withLock { $0 = nil } }
    try body()
  }

  /// `nil` unless a large copy is running.
  var largeCopy: ProgressReading? {
    copy.withLock { $0 }.map { ProgressReading(.writing, done: written.value - $0.start, of: $0.bytes) }
  }
}
