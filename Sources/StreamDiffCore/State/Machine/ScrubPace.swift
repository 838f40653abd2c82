/// Says when to read the next part of a state, so that everything is read once in a period and others hardly notice.
///
/// A pass takes four fifths of the period: the rest is for what holds it up. What is late is caught up at twice the pace, never in
/// one burst, and after each part the reader rests for at least as long as it took. Times count from any moment.
public struct ScrubPace: Sendable {
  /// A part of a pass that was read.
  public struct Part: Sendable {
    public var bytes: Int
    /// How long reading took.
    public var time: Duration

    public init(bytes: Int, time: Duration) { (self.bytes, self.time) = (bytes, time) }
  }

  /// How long a pass takes if nothing holds it up.
  public let length: Duration
  /// When the pass began, or should have begun.
  public private(set) var start: Duration

  /// - Parameters:
  ///   - period: time within which everything is to be read.
  ///   - start: when the first pass begins.
  public init(period: Duration, start: Duration) {
    (length, self.start) = (period * 4 / 5, start)
  }

  /// - Parameters:
  ///   - part: what was read last.
  ///   - done: bytes read in this pass, that part included.
  ///   - total: bytes of the whole state, as far as known.
  /// - Returns: when to read the next part.
  public func next(after part: Part, done: Int, of total: Int, now: Duration) -> Duration {
    let total = max(1, total, done)
    let planned = start + length * (Double(done) / Double(total))
    let hurried = now + length * (Double(part.bytes) / Double(total)) / 2
    return max(planned, hurried, now + part.time)
  }

  /// Continues the pass of an earlier process, so that the reader catches up on the time in between.
  package mutating func resumePass(begunAt time: Duration) { start = min(start, time) }

  /// Ends a pass.
  /// - Returns: when the next one begins.
  public mutating func endPass(now: Duration) -> Duration {
    start = max(start + length, now)
    return start
  }
}
