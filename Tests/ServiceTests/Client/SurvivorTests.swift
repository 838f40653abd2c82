import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage
import Testing
@testable import FilesSupport

@Suite("The library across a failover")
struct SurvivorTests {
  private struct Enough: Error {}

  private let directory = ReplicaDirectory()

  private func start(
    _ name: String, port: Int = 0, _ change: (inout ReplicaConfiguration) -> Void = { _ in }
  ) async throws -> StreamDiffServer {
    var configuration = ServerConfiguration(directory: directory.path, port: port)
    configuration.replica = .test(directory, name)
    change(&configuration.replica)
    return try await StreamDiffServer.start(configuration, logger: .quiet)
  }

  /// The keys that a watch reports first.
  private func firstChanges(after index: LogIndex, in history: HistoryID, of client: StreamDiffClient) async
    -> Result<[[UInt8]], ClientFailure>
  {
    var keys: [[UInt8]] = []
    do {
      try await client.watch(after: index, history: history) { update in
        keys = update.events.map(\.key)
        if !keys.isEmpty { throw Enough() }
      }
    } catch {
      if keys.isEmpty { return .failure(error) }
    }
    return .success(keys)
  }

  @Test("an open client follows the survivor, resumes a watch that has lost nothing, and never goes back")
  func failover() async throws {
    let east = try await start("east")
    let west = try await start("west") {
      $0.nodeID = NodeID(2)
      $0.joins = true
    }
    let (eastPort, westPort) = (east.port, west.port)
    let client = try await StreamDiffClient.connect([east.address, west.address])
    try await eventually("the west is a learner") {
      try? await client.add([PeerAddress(node: NodeID(2), address: "\(west.address)")])
      return try await client.members().count == 2
    }
    _ = try await client.put([1], [1], in: .default)
    let written = try #require(east.replica).applied
    try await eventually("the west has the write") { west.replica?.applied ?? .zero >= written }
    try await east.stop(grace: .zero)
    let learner = try #require(west.replica)
    let group = try #require(learner.members?.group)
    let last = learner.raft.lastIndex
    let history = HistoryID(group: group, epoch: learner.store.epoch(at: last))
    try await west.stop(grace: .zero)

    let survivor = try await start("west", port: westPort) { $0.lostGroup = group }
    try await eventually("the survivor takes a write") {
      (try? await client.put([2], [2], in: .default)) != nil
    }
    let kept = try await client.get([1], in: .default)
    #expect(kept.value == [1])
    let resumed = await firstChanges(after: last, in: history, of: client)
    #expect(try resumed.get() == [[2]])
    let ahead = await firstChanges(after: last + 1, in: history, of: client)
    #expect(#expect(throws: ClientFailure.self) { try ahead.get() }?.reason == .historyLost)
    await client.close()
    try await survivor.stop(grace: .zero)

    // The east cannot reach the west, so nothing fences it. The next client has what the first one has saved.
    let returned = try await start("east", port: eastPort)
    let impatient = try await StreamDiffClient.connect([returned.address], isPatient: false)
    try await eventually("the east is refused") {
      do { _ = try await impatient.put([3], [3], in: .default) } catch {
        return ClientFailure(error).detail.contains("has superseded")
      }
      Issue.record("the superseded group has taken a write")
      return true
    }
    await impatient.close()
    try await returned.stop(grace: .zero)
  }
}
