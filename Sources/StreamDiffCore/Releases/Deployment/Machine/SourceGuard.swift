/// What a source must know about the destination to resolve a round's target.
package struct SourceQuery: Sendable {
  package let policy: SourceGuard.Policy
  /// What the source must continue, or else the machine holds.
  package let followed: (trail: HistoryTrail?, head: String?)
  /// What the server must continue, or else the pull refuses.
  package let expected: HistoryTrail?
  /// The repository's head in the record, even if the source need not continue it.
  package let recordedHead: String?
  /// Whether the record of a deployment needs the source's position, with its lineage.
  package let needsPosition: Bool
  /// Whether the pull can remember the position at all.
  package var wantsPosition: Bool = true
  package let lossAdvice: String
  package let running: ReleasedContent?
  /// Gives what the source has to offer in place of its channel's version; `nil` for a copy, which takes no candidates.
  package internal(set) var candidate: (@Sendable (ChannelView) -> VersionLog.Version?)?

  package var isDeployment: Bool { candidate != nil }
}

/// Decides whether a pull may follow its source. A server that was restored has lost writes, of which the destination may
/// be the only copy.
package struct SourceGuard: Sendable {
  /// What a pull does at a server that does not continue the followed history.
  package enum Policy: Sendable {
    /// Keeps its tree and reports, at a restored server and at another group. It also keeps the holds of the deletion guard.
    case hold
    /// Fails at a restored server. Its user has chosen the address, so another group passes.
    case refuse
    case accept
  }

  private let policy: Policy
  /// What messages call the destination, and how they say to release a hold.
  private let place: String
  private let lossAdvice: String

  private(set) var trail: HistoryTrail?
  private var head: String?
  /// Where the destination's content came from, if there is no trail.
  private var origin: HistoryTrail?
  private var hold: DeploymentRecord.Hold?
  /// See `DeploymentRecord.preserved`.
  private(set) var preserved: [String] = []
  /// Where the source stood when the round resolved its target.
  private var position: SourcePosition?
  /// Whether this process has taken content from the source. Its watch checks the history from then on.
  private var hasPulled: Bool = false

  init(_ policy: Policy, place: String, lossAdvice: String, origin: HistoryTrail? = nil) {
    self.policy = policy
    self.place = place
    self.lossAdvice = lossAdvice
    self.origin = origin
  }

  mutating func load(_ site: SiteState) {
    trail = site.record.trail
    head = site.record.head
    hold = site.record.hold
    preserved = site.record.preserved
    origin = site.origin
    position = nil
  }

  func write(into site: inout SiteState) {
    site.record.trail = trail
    site.record.head = head
    site.record.hold = hold
    site.record.preserved = preserved
    site.origin = origin
  }

  /// - Parameter running: `nil` if the destination has nothing to protect.
  func query(running: ReleasedContent?) -> SourceQuery {
    let holds = policy == .hold && running != nil
    let refuses = policy == .refuse && running != nil && !hasPulled
    return SourceQuery(
      policy: policy, followed: holds ? (trail ?? origin, head) : (nil, nil),
      expected: refuses ? trail ?? origin : nil, recordedHead: head, needsPosition: needsPosition,
      lossAdvice: lossAdvice, running: running)
  }

  private var needsPosition: Bool { policy == .hold || trail != nil || head != nil }

  /// Whether the next build must delete nothing, because a hold stands.
  var forbidsLoss: Bool { policy == .hold && hold != nil }

  /// After a restore or a hold, an earlier version is a loss and no rollback.
  func allowsReturn(from tree: SiteTree) -> Bool { hold == nil && !preserved.contains(tree.name) }

  // MARK: Verdicts

  /// Judges what a round has resolved, and extends the followed history if the pull may go on.
  /// - Parameters:
  ///   - keepsRunning: whether the source still has the running content, in its offer or in the channel behind a candidate.
  ///   - hasTag: chooses the remedy.
  /// - Returns: why the pull must not follow this source.
  mutating func objection(
    to position: SourcePosition?, offering content: ReleasedContent?, running: SiteTree?, keepsRunning: Bool,
    hasTag: Bool
  ) -> String? {
    self.position = position
    let query = query(running: running?.offer.content)
    var verdict: HistoryTrail.Verdict?
    if case .server(let server, continues: false) = position {
      verdict = (query.followed.trail ?? query.expected)?.verdict(on: server, offersRunningRoot: keepsRunning)
    }
    guard policy == .hold else { return refusal(after: verdict) }
    if let reason = reasonToHold(content, running) ?? reasonToHold(after: verdict, hasTag: hasTag) {
      return "\(reason); \(lossAdvice)"
    }
    if verdict == .follow, !keepsRunning, let running, !preserved.contains(running.name) {
      preserved.append(running.name)
    }
    if running != nil || content != nil { remember(after: query.followed.trail) }
    return nil
  }

  private func refusal(after verdict: HistoryTrail.Verdict?) -> String? {
    guard verdict == .restored || verdict == .unknown else { return nil }
    return
      "the server does not continue the history of the last pull, so it may have been restored to an older state. "
      + "\(place) may hold newer data, and stays as it is: save or push that, or add --accept-loss to take the server's content"
  }

  private func reasonToHold(_ content: ReleasedContent?, _ running: SiteTree?) -> String? {
    guard let hold, let running, !running.offer.content.hasSameRoot(as: content) else { return nil }
    return hold.content?.hasSameRoot(as: content) == false ? nil : hold.message
  }

  private func reasonToHold(after verdict: HistoryTrail.Verdict?, hasTag: Bool) -> String? {
    let loss =
      "the server does not continue the history that this pull has followed, so \(place) stays as it is"
    switch verdict {
    case .restored:
      let remedy = hasTag ? "publish to the channel, or move its tag," : "publish a version"
      return "\(loss). It was restored: \(remedy) to continue"
    case .unknown: return "\(loss). If it was restored from a backup of the followed group, publish a version"
    case .unrelated: return "\(loss). It may belong to another group"
    case .follow, nil: return nil
    }
  }

  // MARK: Results

  /// The deletions of the last hour are forgotten with time, and at a restart, so the refusal needs a record.
  mutating func holdForDeletions(at content: ReleasedContent?, _ detail: String) {
    hold = .init(content: content, message: hold?.message ?? detail)
  }

  /// Notes that the destination has the round's target.
  /// - Parameter hasOrigin: whether the destination records by itself where that content came from.
  mutating func accept(hasOrigin: Bool) {
    hold = nil
    hasPulled = true
    if policy != .hold, needsPosition || !hasOrigin { remember(after: nil) }
  }

  private mutating func remember(after earlier: HistoryTrail?) {
    (trail, head) = (nil, nil)
    switch position {
    case .server(let server, _): trail = HistoryTrail(server, after: earlier)
    case .repository(let latest): head = latest
    case nil: break
    }
  }
}
