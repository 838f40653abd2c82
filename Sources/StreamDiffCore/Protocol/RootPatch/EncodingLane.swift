/// The queue in which an encoding waits. Each lane runs one at a time, so that no keyspace delays another, no long encoding
/// delays a short one, and no patch for a few receivers delays the one for all.
package struct EncodingLane: Hashable, Sendable {
  private enum Length: Comparable {
    /// The job has yet to compare its contents.
    case unknown
    case short
    case medium
    case long

    init(putBytes: Int) {
      switch putBytes {
      case ...(1 << 20): self = .short
      case ...(16 << 20): self = .medium
      default: self = .long
      }
    }
  }

  /// The waiting encodings of each kind at which no new one is accepted. Each holds two views.
  package static let maximumWaiting: Int = 16
  /// Encodings that run at once. Each has a thread, and holds a frame and the lists of one file.
  private static let maximumRunning: (whole: Int, partial: Int) = (8, 4)
  /// First copies run beside those.
  private static let maximumFirstCopies: Int = 2
  /// How many of `maximumRunning` the encodings of at least each length leave to shorter ones.
  private static let reserves: [(length: Length, count: Int)] = [(.unknown, 0), (.medium, 1), (.long, 2)]

  private let keyspace: UInt32
  package let isPartial: Bool
  /// A step of `PatchHistory`, which must not delay a rollout.
  private let isStep: Bool
  private let isFirstCopy: Bool
  private let length: Length

  /// - Parameter putBytes: the size of the new values, if it is known.
  package init(
    keyspace: UInt32, isPartial: Bool, isStep: Bool = false, isFirstCopy: Bool = false, putBytes: Int? = nil
  ) {
    self.keyspace = keyspace
    self.isPartial = isPartial
    self.isStep = isStep
    self.isFirstCopy = isFirstCopy
    length = putBytes.map(Length.init) ?? .unknown
  }

  /// Whether the encodings of both lanes count towards the same `maximumWaiting`.
  package func sharesQueue(with other: EncodingLane) -> Bool {
    isPartial == other.isPartial && isStep == other.isStep && isFirstCopy == other.isFirstCopy
  }

  /// - Parameter isAwaited: whether a receiver waits for the encoding. If not, it runs only while no other does.
  package func mayStart(isAwaited: Bool, beside running: [EncodingLane]) -> Bool {
    if isFirstCopy {
      return isAwaited ? running.count(where: \.isFirstCopy) < Self.maximumFirstCopies : running.isEmpty
    }
    let running = running.filter { !$0.isFirstCopy }
    guard isAwaited else { return running.isEmpty }
    guard !running.contains(self) else { return false }
    let limit = isPartial ? Self.maximumRunning.partial : Self.maximumRunning.whole
    let lengths = running.filter { $0.isPartial == isPartial }.map(\.length)
    return Self.reserves.filter { $0.length <= length }.allSatisfy { reserve in
      lengths.count { $0 >= reserve.length } < limit - reserve.count
    }
  }
}
