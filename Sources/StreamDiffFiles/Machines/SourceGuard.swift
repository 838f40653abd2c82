package import StreamDiffCore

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
  package var candidate: (@Sendable (ChannelView) -> VersionLog.Version?)?

  package var isDeployment: Bool { candidate != nil }
}

/// Decides whether a pull may follow its source. A server that was restored has lost writes, of which the destination may
/// be the only copy.
///
/// A machine holds until that server offers the running content, or a version that was published or tagged after the
/// restore. The version that a restore adds does not count until a tag moves to it. A forced group, a copied data
/// directory and a detached mirror count as restores. The deletion guard applies to the first switch after a hold, and
/// the former tree stays regardless of `--keep`.
///
/// An operator who has no files to publish can lift the hold by removing the channel with `version untag`, and creating
/// it again with `version tag --move`.
///
/// A machine cannot connect the two histories, and goes on holding, if the group was built anew by pushes, if it was
/// restored from a group that the machine never followed, or if the restored keyspace has no versions and other
/// content.
package struct SourceGuard: Sendable {
  /// What a pull does at a server that does not continue the followed history.
  package enum Policy: Sendable {
    /// Keeps its tree and reports, at a restored server and at another group. It also keeps the holds of the deletion guard.
    case hold
    /// Fails at a restored server. Its user has chosen the address, so another group passes.
    case refuse
    case accept
  }

  /// A refusal that a later round could not derive again.
  package struct Hold: Hashable, Sendable {
    /// What was refused; `nil` for anything but the running content.
    package let content: MachineReport.Content?
    package let message: String

    package init(content: MachineReport.Content?, message: String) {
      self.content = content
      self.message = message
    }
  }

  /// What the latest round has made of the server's history.
  package enum Finding: Sendable {
    case continued
    /// The server has another history, which the pull follows from now on.
    case replaced
    /// The server has another history, of which the pull takes only the candidate. It holds again if that is dropped.
    case candidateOnly
    case refused

    package var isHolding: Bool { self == .candidateOnly || self == .refused }
  }

  /// What a round has resolved, beside the destination's content.
  package struct Offer {
    package let content: ReleasedContent?
    /// Whether the channel names the running content. A candidate does not count, because it may be dropped.
    package let keepsRunning: Bool
    package var isCandidate: Bool = false
    /// Chooses the remedy.
    package var hasTag: Bool = false

    package init(
      content: ReleasedContent?, keepsRunning: Bool, isCandidate: Bool = false, hasTag: Bool = false
    ) {
      self.content = content
      self.keepsRunning = keepsRunning
      self.isCandidate = isCandidate
      self.hasTag = hasTag
    }
  }

  private let policy: Policy
  /// What messages call the destination, and how they say to release a hold.
  private let place: String
  private let lossAdvice: String

  package var trail: HistoryTrail?
  package var head: String?
  /// Where the destination's content came from, if there is no trail.
  package var origin: HistoryTrail?
  package var hold: Hold?
  /// The trees that may hold writes which the source has lost.
  package var preserved: [String] = []
  /// Which group has superseded which, as far as the pull knows.
  package var succession: GroupSuccession?
  package private(set) var finding: Finding = .continued
  /// Where the source stood when the round resolved its target.
  package var position: SourcePosition?
  /// Whether this process has taken content from the source. Its watch checks the history from then on.
  private var hasPulled: Bool = false

  package init(_ policy: Policy, place: String, lossAdvice: String, origin: HistoryTrail? = nil) {
    self.policy = policy
    self.place = place
    self.lossAdvice = lossAdvice
    self.origin = origin
  }

  /// - Parameter running: `nil` if the destination has nothing to protect.
  package func query(running: ReleasedContent?) -> SourceQuery {
    let holds = policy == .hold && running != nil
    let refuses = policy == .refuse && running != nil && !hasPulled
    return SourceQuery(
      policy: policy, followed: holds ? (trail ?? origin, head) : (nil, nil),
      expected: refuses ? trail ?? origin : nil, recordedHead: head, needsPosition: needsPosition,
      lossAdvice: lossAdvice, running: running)
  }

  private var needsPosition: Bool { policy == .hold || trail != nil || head != nil }

  /// Whether the next build must delete nothing, because a hold stands.
  package var forbidsLoss: Bool { policy == .hold && hold != nil }

  /// After a restore or a hold, an earlier version is a loss and no rollback.
  package func allowsReturn(from tree: SiteTree) -> Bool { hold == nil && !preserved.contains(tree.name) }

  /// Whether a tree has its version number from a history that the pull has left.
  package func isOfFormerHistory(_ tree: SiteTree?) -> Bool {
    tree.map { preserved.contains($0.name) } ?? false
  }

  // MARK: Verdicts

  /// Judges what a round has resolved, and extends the followed history if the pull may go on.
  /// - Parameter runsOwnCandidate: whether the running tree has come from this source during a hold.
  /// - Returns: why the pull must not follow this source.
  package mutating func objection(
    to position: SourcePosition?, _ offer: Offer, running: SiteTree?, runsOwnCandidate: Bool = false
  ) -> String? {
    self.position = position
    let query = query(running: running?.offer.content)
    var verdict: HistoryTrail.Verdict?
    finding = .continued
    if let objection = objectionToSupersededGroup() { return objection }
    if case .server(let server, continues: false) = position,
      let known = query.followed.trail ?? query.expected
    {
      verdict = known.verdict(on: server, offersRunningRoot: offer.keepsRunning)
      finding = verdict == .follow ? .replaced : .refused
      if finding == .refused, offer.isCandidate, policy == .hold {
        let isRunning = query.running?.hasSameRoot(as: offer.content) == true
        verdict = known.verdict(on: server.offeringCandidate, offersRunningRoot: isRunning)
        if verdict == .follow { finding = .candidateOnly }
      }
    }
    let content = offer.content
    guard policy == .hold else { return refusal(after: verdict) }
    if let reason = reasonToHold(content, running) ?? reasonToHold(after: verdict, hasTag: offer.hasTag) {
      return "\(reason); \(lossAdvice)"
    }
    if offer.keepsRunning {
      preserved.removeAll { $0 == running?.name }
    } else if verdict == .follow, !runsOwnCandidate, let running, !preserved.contains(running.name) {
      preserved.append(running.name)
    }
    if finding == .candidateOnly {
      // The origin of the candidate's tree must not take the place of the followed history.
      trail = query.followed.trail
    } else if running != nil || content != nil {
      remember(after: query.followed.trail)
    }
    return nil
  }

  /// A client refuses such a group sooner, unless the server takes no part in successions and has no TLS.
  private mutating func objectionToSupersededGroup() -> String? {
    guard case .server(let server, _) = position,
      let successor = succession?.successor(of: server.history.group)
    else { return nil }
    guard policy != .accept else {
      succession = succession?.forgetting(familyOf: successor.group)
      return nil
    }
    let remedy = policy == .hold ? lossAdvice : "add --accept-loss to take the server's content"
    return "group \(successor.group) has superseded the server's group, so \(place) stays as it is; \(remedy)"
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
      "the server does not continue the history that this machine has followed, so \(place) stays as it is"
    switch verdict {
    case .restored:
      let remedy = hasTag ? "publish to the channel, or move it," : "publish a version"
      return "\(loss). It was restored: \(remedy) to continue"
    case .unknown: return "\(loss). If it was restored from a backup of the followed group, publish a version"
    case .unrelated: return "\(loss). It may belong to another group"
    case .follow, nil: return nil
    }
  }

  // MARK: Results

  /// The deletions of the last hour are forgotten with time, and at a restart, so the refusal needs a record.
  package mutating func holdForDeletions(at content: ReleasedContent?, _ detail: String) {
    hold = .init(content: content, message: hold?.message ?? detail)
  }

  /// Notes that the destination has the round's target.
  /// - Parameter hasOrigin: whether the destination records by itself where that content came from.
  package mutating func accept(hasOrigin: Bool) {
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
