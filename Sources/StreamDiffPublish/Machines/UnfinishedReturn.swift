package import StreamDiffCore

/// The machines that still run a dropped candidate.
package struct UnfinishedReturn: Hashable, Sendable {
  package let rollout: BatchRollout
  package let machines: Int
  /// The version that the channel names.
  package let target: UInt64

  /// Such as "2 machines still run the dropped v8".
  package var text: String {
    let subject = machines == 1 ? "1 machine still runs" : "\(machines) machines still run"
    return "\(subject) the dropped \(rollout.content.name)"
  }
}

extension RolloutStatus {
  package var unfinishedReturns: [UnfinishedReturn] {
    batches.map(\.rollout).filter(\.isDropped).compactMap { rollout in
      let group = groups.first { group in
        let position = group.position
        return position.channel == rollout.channel.description && position.version == rollout.content.version
          && !position.isOtherContent
      }
      return group.map {
        UnfinishedReturn(rollout: rollout, machines: $0.counts.total, target: $0.position.target)
      }
    }
  }
}
