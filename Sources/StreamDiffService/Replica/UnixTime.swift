import StreamDiffCore
import StreamDiffFiles

enum UnixTime {
  /// The time on this machine's clock.
  static var milliseconds: UInt64 { KeyDeadline.now.unixMilliseconds }
}
