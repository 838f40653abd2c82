import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// Keeps a machine with the group that it has followed, while an address leads to a group that DEST refuses.
extension ServerSource {
  package var avoidsServer: Bool { client.connection.addressBook?.avoidedGroup != nil }
  package var groupMemory: GroupMemory? { client.groupMemory }

  /// Like `locate`, but returns to the followed group instead of offering a server at which DEST would hold.
  func locateFollowedGroup(for query: SourceQuery) async throws -> Location {
    let trail = query.followed.trail
    followedTrail.withLock { $0 = trail }
    guard let trail else { return try await locate(continuing: nil) }
    do {
      let found = try await locate(continuing: trail)
      guard case .server(let server, continues: false) = found.position else { return found }
      let offered = tagged(in: found.log).map(MachineReport.Content.init)
      let verdict = trail.verdict(
        on: server, offersRunningRoot: query.running?.hasSameRoot(as: offered) == true)
      guard verdict != .follow, await returnToGroup(of: trail) else { return found }
    } catch {
      // The refused server may have gone, and its list has replaced that of the followed group.
      guard await returnToGroup(of: trail) else { throw error }
    }
    return try await locate(continuing: trail)
  }

  private func returnToGroup(of trail: HistoryTrail) async -> Bool {
    guard let book = client.connection.addressBook, book.group != trail.history.group else { return false }
    return await book.returnToFormerGroup(
      with: client.connection.dialer, if: { await self.continues(trail, on: $0) },
      until: { [weak self] in await self?.wouldFollow(on: $0) ?? false })
  }

  private func continues(_ trail: HistoryTrail, on rpc: RPCClient) async -> Bool {
    let history = FollowedHistory(of: keyspace, continuing: trail)
    return (try? await history.check(on: rpc)) != nil
  }

  /// Whether DEST would take this server's offer. Equal content alone is no reason to leave a group that works.
  private func wouldFollow(on rpc: RPCClient) async -> Bool {
    guard let trail = followedTrail.withLock({ $0 }) else { return true }
    if await continues(trail, on: rpc) { return true }
    let history = FollowedHistory(of: keyspace)
    guard let log = try? await log(on: rpc, withLineage: true) else { return false }
    try? await history.check(on: rpc)
    guard let place = history.position else { return false }
    let server = HistoryTrail.Position(place.history, index: place.index, lineage: log.lineage ?? Lineage())
    return trail.verdict(on: server, offersRunningRoot: false) == .follow
  }
}
