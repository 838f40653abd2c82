import Foundation
import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import Testing

@Suite("A replica collects the packs of a state in RocksDB")
struct PackCollectionTests {
  private static let tree = KeyspaceName("tree")!
  /// A survey is due after four packs.
  private static let packBytes = 64 << 10

  private static func withServer(_ body: (SteppedServer) throws -> Void) throws {
    var template = Array((NSTemporaryDirectory() + "/streamdiff-packs-XXXXXX").utf8CString)
    let directory = try template.withUnsafeMutableBufferPointer {
      String(cString: try #require(mkdtemp($0.baseAddress!)))
    }
    defer { try? FileManager.default.removeItem(atPath: directory) }
    var configuration = ReplicaConfiguration(directory: directory)
    (configuration.prefillsLog, configuration.diskFloor) = (false, 1 << 20)
    configuration.limits.segmentBytes = 4 << 20
    configuration.openState = { (path, _) throws(StorageError) in
      let database = try Database(opening: path, .init(writeBufferBytes: 32 << 20, cacheBytes: 8 << 20))
      return try StateStore.open(
        on: PackedEngine(over: database, on: PosixFileSystem(), packBytes: UInt64(packBytes)))
    }
    let server = try SteppedServer(configuration)
    // The survey that follows a start is over by then.
    server.run(for: .seconds(10))
    try body(server)
    try server.stop()
  }

  private static func packs(of server: SteppedServer) throws -> Set<String> {
    Set(try PosixFileSystem().list(server.replica.store.path).filter { $0.hasSuffix(".pack") })
  }

  private static func pieces(_ count: Int, using random: inout SeededRandom) -> [FilePiece] {
    (0..<count).map { FilePiece(ofFile: $0, bytes: 3 * packBytes, using: &random) }
  }

  private static func write(
    _ pieces: [FilePiece], deletes: Bool = false, places: Bool = false, to server: SteppedServer
  ) throws {
    for piece in pieces {
      let operation = StreamDiffCore.Operation(
        key: piece.key, change: deletes ? .delete : .put(value: piece.value))
      let batch = OperationBatch(
        keyspace: tree, kind: .directory, operations: try EncodedOperations([operation]))
      try server.apply(.operations(batch), places: places)
    }
  }

  /// Writes and deletes enough for an automatic compaction.
  private static func leaveGarbage(on server: SteppedServer) throws {
    for change in [StreamDiffCore.Operation.Change.put(value: Array(repeating: 1, count: 1 << 20)), .delete] {
      for key in 0..<9 as Range<UInt8> {
        let operations = try EncodedOperations([StreamDiffCore.Operation(key: [key], change: change)])
        try server.apply(
          .operations(OperationBatch(keyspace: .default, kind: .plain, operations: operations)))
      }
    }
  }

  @Test("packs are collected during the pause that follows an automatic compaction")
  func duringPause() throws {
    try Self.withServer { server in
      var random = SeededRandom(seed: 1)
      let store = server.replica.store
      try Self.leaveGarbage(on: server)
      server.run(for: .seconds(20)) { store.compactions.value > 0 }
      let compactions = store.compactions.value
      try #require(compactions > 0)
      // The pause is three times as long.
      server.stall(for: .seconds(30))

      let pieces = Self.pieces(4, using: &random)
      try Self.write(pieces, to: server)
      let written = try Self.packs(of: server)
      try Self.write(pieces, deletes: true, to: server)
      try Self.leaveGarbage(on: server)
      server.run(for: .seconds(20))
      #expect(!written.isEmpty)
      #expect(try Self.packs(of: server).isEmpty)
      #expect(store.compactions.value == compactions, "the garbage in tables waits for the end of the pause")
      server.run(for: .seconds(90))
      #expect(store.compactions.value > compactions)
    }
  }

  @Test("an old view keeps the packs that it can read, and no later ones", arguments: [false, true])
  func besideOldView(places: Bool) throws {
    try Self.withServer { server in
      var random = SeededRandom(seed: 2)
      let old = Self.pieces(2, using: &random)
      try Self.write(old, places: places, to: server)
      // This also ends the log's pack, which later pieces would share.
      try server.compact()
      let held = try Self.packs(of: server)
      var view: StateView? = try server.replica.store.view()
      try Self.write(old, deletes: true, to: server)

      // In the second round, the old packs already wait for the view.
      for _ in 0..<2 {
        let later = Self.pieces(4, using: &random)
        try Self.write(later, places: places, to: server)
        #expect(try Self.packs(of: server).isStrictSuperset(of: held))
        try Self.write(later, deletes: true, to: server)
        server.run(for: .seconds(10))
        #expect(try Self.packs(of: server) == held)
      }
      let keyspace = try #require(view?.keyspace(named: Self.tree))
      for piece in old { #expect(try view?.get(piece.key, in: keyspace) == piece.value) }
      view = nil
      server.run(for: .seconds(10))
      #expect(try !held.isEmpty && Self.packs(of: server).isEmpty)
    }
  }
}
