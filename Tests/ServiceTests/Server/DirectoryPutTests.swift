import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffTransport
import StreamDiffWire
import Testing
@testable import FilesSupport

/// What a server accepts into a directory keyspace.
@Suite struct DirectoryPutTests {
  private static let pool = ReadPool(threads: 2, queued: 64)
  private static let malformed = KeyOperation(key: Array("no-mark".utf8), change: .put(value: [1]))

  private static func page(_ value: [UInt8]) -> KeyOperation {
    KeyOperation(key: DirectoryKey.page(Array("f".utf8), SHA256.digest(value)), change: .put(value: value))
  }

  @Test(
    "A server refuses the puts that a pull refuses, and accepts their deletion",
    arguments: HostilePut.all)
  func sameRule(_ hostile: HostilePut) throws {
    let puts = try EncodedOperations(hostile.operations)
    #expect(throws: SyncProtocolError.self) { try DirectoryPuts.check(puts, in: .default) }
    let deletions: [KeyOperation] = hostile.operations.map { KeyOperation(key: $0.key, change: .delete) }
    try DirectoryPuts.check(try EncodedOperations(deletions), in: .default)
  }

  @Test("Entries are accepted in any order and without their record; a page must be a list of pieces")
  func validEntries() throws {
    let content: [UInt8] = PeerOperation.content
    let list: [UInt8] = SHA256.digest(content).bytes + [UInt8(content.count), 0, 0, 0]
    let valid: [KeyOperation] = [
      PeerOperation.piece("d/f", content), PeerOperation.put("d/f", PeerOperation.file([content])),
      PeerOperation.put("d/", PeerOperation.directory), PeerOperation.put("l", PeerOperation.link("..")),
      PeerOperation.piece("orphan", [1]), Self.page(list),
    ]
    try DirectoryPuts.check(try EncodedOperations(valid), in: .default)
    let invalid = try EncodedOperations(valid + [Self.page([9, 9])])
    #expect(throws: SyncProtocolError.self) { try DirectoryPuts.check(invalid, in: .default) }
  }

  @Test("A logged malformed key applies, a session cannot put another, and a push deletes it")
  func session() async throws {
    try await withServer { server, client in
      let operations = try EncodedOperations([Self.malformed])
      let batch = OperationBatch(keyspace: .default, kind: .directory, operations: operations)
      _ = try await #require(server.replica).propose(.operations(batch))
      let logged = try await client.get("no-mark")
      #expect(logged.value == [1])

      func push(_ entries: [[UInt8]: [UInt8]]) async throws {
        var options = SenderOptions(keyspace: .default, kind: .directory)
        options.rules.order = .byKey
        options.rules.deletions = .allowed
        _ = try await SyncClient(client, pool: Self.pool).push(MapContent(entries), options: options)
      }
      let failure = await expectFailure((any Error).self) {
        try await push([Self.malformed.key: [1], Array("second".utf8): [2]])
      }
      let message: String = failure.map { "\($0)" } ?? ""
      #expect(message.contains("\"second\"") && message.contains("streamdiff push"))
      let refused = try await client.get("second")
      #expect(refused.value == nil)

      try await push([Array("d/\0".utf8): PeerOperation.directory])
      let deleted = try await client.get("no-mark")
      #expect(deleted.value == nil)
    }
  }
}
