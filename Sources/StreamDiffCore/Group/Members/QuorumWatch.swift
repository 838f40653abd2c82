/// Decides whether a member is in contact with a quorum. A routine election does not count as a loss.
public struct QuorumWatch: Sendable {
  public enum Change: Hashable, Sendable { case lost, regained }

  public private(set) var hasQuorum = false
  private var lastContact: Duration?
  private var hasLost = false
  private let timeout: Duration

  public init(timers: RaftTimers) { timeout = timers.longestElection + timers.election }

  /// - Parameter contact: when the member last led or heard a leader; `nil` if unknown. That proves a quorum, because a leader
  ///   without one steps down.
  /// - Returns: what to tell operators, once for each change.
  public mutating func observe(contact: Duration?, now: Duration) -> Change? {
    if let contact { lastContact = max(contact, lastContact ?? contact) }
    let hadQuorum = hasQuorum
    hasQuorum = lastContact.map { now - $0 < timeout } ?? false
    guard hasQuorum != hadQuorum else { return nil }
    if hasQuorum { return hasLost ? .regained : nil }
    hasLost = true
    return .lost
  }
}
