/// How many machines switch at a time.
public enum BatchSize: Hashable, Sendable, CustomStringConvertible {
  /// At least 1.
  case machines(Int)
  /// A share of the channel's machines, from 1 to 100.
  case percent(Int)

  package static let all: BatchSize = .percent(100)

  /// - Returns: `nil` unless the text is a count such as `2`, or a share such as `25%`.
  package init?(_ text: String) {
    let isShare = text.hasSuffix("%")
    guard let number = UInt32(text.dropLast(isShare ? 1 : 0)), number > 0 else { return nil }
    if isShare, number > 100 { return nil }
    self = isShare ? .percent(Int(number)) : .machines(Int(number))
  }

  public var description: String {
    switch self {
    case .machines(let count): "\(count)"
    case .percent(let share): "\(share)%"
    }
  }

  /// A share is rounded down, but not to zero.
  package func count(of fleet: Int) -> Int {
    switch self {
    case .machines(let count): count
    case .percent(let share): max(1, fleet * share / 100)
    }
  }
}

/// The publisher's choices for a rollout in batches.
package struct BatchPolicy: Hashable, Sendable {
  /// Limits the bake and the timeout, which are stored as 32 bits of milliseconds.
  package static let longestTime: Duration = .seconds(30 * 86400)

  package var size: BatchSize
  /// How long a batch must stay healthy before the next one switches.
  package var bake: Duration
  /// Limits a machine's turn without its bake, and the wait for a complete list of reports.
  package var timeout: Duration
  package var maximumFailures: Int
  /// For canaries, the channel that is to get the version next. A drop counts as a rollback there too.
  /// A release that moves first always names its target; see `BatchRollout.isFix`.
  package var nextChannel: VersionTag?

  package init(
    size: BatchSize, bake: Duration = .zero, timeout: Duration = .seconds(600), maximumFailures: Int = 0
  ) {
    self.size = size
    self.bake = bake
    self.timeout = timeout
    self.maximumFailures = maximumFailures
  }
}
