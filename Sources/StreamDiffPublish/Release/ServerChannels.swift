import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// The calls with which a release reads and changes the channels of a keyspace on a server.
struct ServerChannels: ChannelStore {
  /// A member that does not answer must not hold up a rollback, which the marks can decide alone.
  private static let reportsTimeout: Duration = .seconds(10)

  let client: StreamDiffClient
  let keyspace: KeyspaceName

  var versions: KeyspaceVersions { client.versions(of: keyspace) }
  var rollout: KeyspaceRollout { client.rollout(of: keyspace) }

  var pushClient: any PushClient { client }

  func secretSearch() -> SecretSearch? { client.tls?.secretSearch() }

  func comparison(from old: VersionLog.Version, to new: VersionLog.Version) async throws -> VersionComparison
  {
    try await versions.comparison(from: old, to: new)
  }

  /// Fails unless the server would let this client move a channel. It changes nothing, and adds no line to the audit log.
  func checkRole(toMove channel: VersionTag) async throws {
    var request = PublishRequest()
    request.tag = channel
    request.movesTag = true
    var options = SenderOptions(keyspace: keyspace, kind: nil)
    options.publish = request
    _ = try await client.awaitTurn(options)
  }

  /// Reads all channels in one round trip.
  func positions(of channels: [VersionTag], mayBeNew: Bool) async throws -> [ChannelPosition] {
    try await positions(of: channels, mayBeNew: mayBeNew, findsDeployFiles: false)
  }

  func positions(of channels: [VersionTag], mayBeNew: Bool, findsDeployFiles: Bool) async throws
    -> [ChannelPosition]
  {
    let positions = try await versions.positions(of: channels, findsDeployFiles: findsDeployFiles)
    guard !mayBeNew, positions.contains(where: \.hasNoVersions) else { return positions }
    // The server words why a keyspace has no versions, but its remedy is one for files.
    do { _ = try await versions.log() } catch {
      guard error.isNotVersioned, let status = try? await client.status(roots: false),
        status.keyspaces.contains(where: { $0.name == keyspace.description && $0.kind == .plain })
      else { throw error }
      throw ClientFailure(
        error.kind, "keyspace \(keyspace) has no versions; `push --atomic` creates one of its keys")
    }
    return positions
  }

  /// - Parameter listsAll: `false` lists only the machines that do not run their channel's version, so that a healthy fleet
  ///   costs a few counts.
  func reports(listsAll: Bool) async throws -> RolloutStatus {
    let status = try await withDeadline(.now + Self.reportsTimeout) {
      var query = RolloutQuery()
      query.listsAll = listsAll
      return try await rollout.status(query)
    }
    guard let status else { throw ClientFailure(.unreachable, "no member has answered in time") }
    return status
  }

  /// - Returns: `nil` if the keyspace does not exist.
  func machines(of channel: VersionTag) async throws -> RolloutStatus? {
    var query = RolloutQuery()
    query.channel = channel.description
    query.listsAll = true
    do { return try await rollout.status(query) } catch {
      guard error.missingKeyspace != nil else { throw error }
      return nil
    }
  }

  func amend(by ledger: ReleaseLedger) async throws { try await versions.amend(by: ledger) }

  func perform(_ move: ReleaseMachine.Move, message: String) async throws -> (
    position: ChannelPosition, damage: String?
  ) {
    var request = VersionRequest(keyspace: keyspace.description)
    request.tag = move.channel.description
    request.version = move.kind == .rollback && move.pacing == nil ? "" : "v\(move.version)"
    request.isRollback = move.pacing?.movesFirst ?? (move.kind == .skippingRollback)
    request.batches = move.pacing?.policy
    request.ifVersion = move.condition.text
    request.readIndex = move.readIndex
    request.message = message
    let moved = try await versions.move(request)
    return (ChannelPosition(of: move.channel, in: moved.log), moved.damage)
  }

  /// A tag that stays where it is records no move, so an earlier mark has to go first.
  func renew(_ mark: ChannelMark) async throws {
    let name = mark.tag.description
    if try await versions.position(of: mark.tag).version != nil { try await versions.untag(name) }
    try await versions.move(name, to: "v\(mark.subject)", allowing: [.withdrawn])
  }

  func retry(_ labels: [String], on channel: VersionTag) async throws {
    for start in stride(from: 0, to: labels.count, by: RolloutLimits.forgottenNames) {
      let names = Set(labels[start...].prefix(RolloutLimits.forgottenNames))
      _ = try await rollout.retry(RetrySelection(names: names, channel: channel.description))
    }
  }
}
