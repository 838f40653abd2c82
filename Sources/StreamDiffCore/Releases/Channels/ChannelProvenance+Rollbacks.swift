extension ChannelProvenance {
  /// Finds the channel's rollbacks among its moves.
  /// - Parameter log: the source's versions, with the moves of this channel.
  package init(
    of channel: VersionTag, at stamp: ChannelStamp, in log: VersionLog, _ stored: ChannelReceipts?,
    _ history: MirrorHistory?
  ) {
    let position = ChannelPosition(of: channel, in: log)
    let candidates = log.moves.contains(where: \.withdraws) ? log.versions : []
    let rollbacks = candidates.compactMap { version in
      let numbers = log.versions.filter { $0.root == version.root }.map(\.number)
      let destination = position.withdrawal(ofAny: numbers)?.to
      return log.versions.first { $0.number == destination }.map {
        Rollback(withdrawn: version.root, destination: $0.root)
      }
    }
    self.init(of: channel, at: stamp, in: log, stored, history, rollbacks: rollbacks)
  }
}
