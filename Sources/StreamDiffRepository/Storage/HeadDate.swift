/// Tells a writer when a new head would get a later date than the present one.
///
/// HTTP dates have whole seconds. A cache that asks with `If-Modified-Since` would take a second head of the same second for
/// the first, and keep that until the next write. Only the store's clock counts, as its `Date` header shows it.
package struct HeadDate: Sendable {
  /// The servers of one store may disagree about the time.
  private static let longestWait: Int = 2

  /// From this time on, the store's clock is past the head's date; `nil` if the store sends no dates.
  package private(set) var passedAt: ContinuousClock.Instant?
  /// The head's date, in Unix seconds.
  private var modified: Int?

  package init() {}

  /// Takes a response to a request for the head. Times are in Unix seconds.
  /// - Parameter modified: `nil` if a response with status 304 omits it.
  package mutating func read(modified: Int?, date: Int?, now: ContinuousClock.Instant) {
    guard let modified = modified ?? self.modified else { return }
    let seconds = min(max(0, modified + 1 - (date ?? modified)), Self.longestWait)
    let estimate = now + .seconds(seconds)
    passedAt = modified == self.modified ? min(estimate, passedAt ?? estimate) : estimate
    self.modified = modified
  }

  /// Takes the response to a write of the head, whose date is at most that of the response.
  package mutating func wrote(date: Int?, now: ContinuousClock.Instant) {
    guard date != nil || modified != nil else { return }
    modified = date
    passedAt = now + .seconds(1)
  }
}
