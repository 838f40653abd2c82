package import StreamDiffCore

package enum PullMode: Sendable { case single, following }

/// Content that a source offers, or has offered.
package struct SourceOffer: Hashable, Sendable {
  package var content: ReleasedContent
  /// Whether the pull leaves some of it out.
  package var isPartial: Bool
  package var bytes: UInt64

  package init(_ content: ReleasedContent, isPartial: Bool = false, bytes: UInt64 = 0) {
    self.content = content
    self.isPartial = isPartial
    self.bytes = bytes
  }
}

package struct SiteTree: Hashable, Sendable {
  package let name: String
  package var offer: SourceOffer

  package init(_ name: String, _ offer: SourceOffer) {
    self.name = name
    self.offer = offer
  }
}

/// Where a source stands in its history.
package enum SourcePosition: Sendable {
  /// - Parameter continues: whether the end of the machine's trail is in the server's past.
  case server(HistoryTrail.Position, continues: Bool)
  case repository(head: String)
}

/// How far a round has come.
package enum RoundPhase: Hashable, Sendable {
  case resolving, transferring, awaitingTurn, other
  case finished(RoundOutcome)
}

package enum RoundOutcome: Hashable, Sendable {
  /// The build has a result.
  case pulled
  /// - Parameter isComplete: `false` if the round must be repeated even without a change.
  case noTarget(isComplete: Bool)
  /// Begin another round at once.
  case withdrawn
  /// The error of the last action that failed is the result.
  case failed
  case refused(FailureCause, String)
}

extension MachineReport.Failure {
  /// The destination no longer has what the pull has written.
  package static func drift(_ problem: String, at offer: SourceOffer?) -> MachineReport.Failure {
    .init(.pull, at: offer?.content, fitting: "\(problem); restart this command, or deploy another version")
  }
}
