package import StreamDiffCore

/// What a driver asks the machine while it performs an action.
extension DeploymentMachine {
  package var site: SiteState {
    var site = SiteState()
    live.write(into: &site)
    source.write(into: &site)
    return site
  }

  package var query: SourceQuery {
    var query = source.query(running: live.content)
    query.candidate = { candidate(in: $0) }
    return query
  }

  /// What `resolve` has to offer in place of the channel's version, when it has read this view.
  package func candidate(in view: ChannelView) -> VersionLog.Version? {
    var informed = self
    informed.observed(channel: view)
    guard let wanted = informed.rules.wantedCandidate, let root = wanted.root else { return nil }
    return VersionLog.Version(number: wanted.version, root: root)
  }

  /// How long `action` may take before the driver stops it, and answers `overdue`.
  package var timeLimit: Duration? { activation.timeLimit(of: action, for: target.content) }

  /// Whether the target is a return to an earlier tree. What the live version has done to DEST must not block that.
  package var isReturning: Bool {
    settings.recovers && live.current.map(source.allowsReturn) == true && target.hasEarlierTree(than: live)
  }

  /// Whether edits of the live tree must stay, because nobody has asked for a version or a repair. One may be an emergency fix.
  package var keepsEdits: Bool { settings.follows && !target.isRetried && live.content == target.content }

  /// The tree that `DEST/.streamdiff-previous` must name from the switch that `action` asks for; `nil` to remove that link.
  package var previousTreeAfterSwitch: String? { action == .switchTree ? target.previousTree(live) : nil }

  /// Whether a round that has failed for lack of disk space is worth repeating.
  package func hasGainedSpace(freeBytes: UInt64, now: Duration) -> Bool {
    guard case .finish(.refused(.diskFull, _)) = action else { return false }
    return retries.hasGainedSpace(for: target.content, free: freeBytes, now: now)
  }
}
