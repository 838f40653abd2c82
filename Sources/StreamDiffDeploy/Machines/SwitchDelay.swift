import StreamDiffCore

/// A machine's share of `--spread`. A round that is repeated does not wait again.
///
/// The share comes from a hash of the machine's name, so it needs no coordination, but two machines may switch
/// together. The pull holds the lock on DEST meanwhile, and a restart begins the delay again. A first deployment, a
/// repair and a move to a lower number do not wait. A revert has a new number, and does.
struct SwitchDelay: Sendable {
  private struct Deadline {
    /// `nil` after the machine has given up the content for which it waited. The next target inherits the time.
    var content: ReleasedContent?
    let time: Duration
  }

  private let share: Duration
  private var deadline: Deadline?
  private var resolveTime: Duration = .zero
  /// Whether the round's target was chosen before the end of the delay, so that a newer one takes its place. A target that
  /// was chosen later stays, so that frequent releases cannot starve the machine.
  private(set) var isEarly: Bool = false

  init(_ share: Duration) { self.share = share }

  var end: Duration? { deadline?.time }

  mutating func beginRound() { isEarly = false }

  mutating func noteResolve(now: Duration) { resolveTime = now }

  /// - Returns: the time that is left, which may be negative.
  mutating func start(for content: ReleasedContent?, now: Duration) -> Duration {
    let kept = deadline.flatMap { ($0.content ?? content) == content ? $0.time : nil }
    let time = kept ?? now + share
    deadline = Deadline(content: content, time: time)
    isEarly = share > .zero && resolveTime < time
    return time - now
  }

  mutating func cancel() { deadline = nil }

  mutating func endRound(_ outcome: RoundOutcome, at target: ReleasedContent?) {
    if outcome == .withdrawn {
      deadline?.content = nil
    } else if deadline?.content == nil, outcome != .failed || target != nil {
      // Only the direct successor inherits the deadline. Otherwise all machines would switch to a later version at once.
      deadline = target.flatMap { target in deadline.map { Deadline(content: target, time: $0.time) } }
    }
  }
}
