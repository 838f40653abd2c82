import Foundation
import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffService
import StreamDiffStorage
import Testing
@testable import FilesSupport

@Suite("Damage affects only what is damaged")
struct DamageTests {
  private let disk = VirtualDisk()
  private var configuration: ReplicaConfiguration { .test(on: disk) }

  /// A replica with a few keys in its state's files.
  private func filled() async throws -> Replica {
    do {
      let replica = try await Replica.test(configuration)
      for number in 0..<100 { try await replica.write("key \(number)", "old \(number)") }
      try replica.stop()
    }
    return try await Replica.test(configuration)
  }

  @Test("a seal that finds damage fails; the entries around it are applied, now and at the next start")
  func seal() async throws {
    var replica = try await filled()
    try await replica.write("key 8", "new")
    disk.damage(keysEndingWith: "key 8")
    for _ in 0..<2 {
      let current = replica
      async let before = current.write("before", "1")
      async let sealed = current.propose(.seal(.default))
      async let after = current.write("after", "2")
      _ = try await (before, after)
      do {
        _ = try await sealed
        Issue.record("a root over damaged records")
      } catch let error as ReplicaError {
        #expect(error.code == .damaged && error.detail.contains("000007.sst at offset 4096"))
      }
      #expect(try replica.read("before") == "1" && replica.read("after") == "2")
      #expect(replica.failure == nil && replica.readOnly == nil && replica.counters.damagedReads.value > 0)
      // Killed: the log has the seals.
      disk.kill()
      replica = try await Replica.test(configuration)
    }
    disk.repair()
    #expect(try replica.read("key 8") == "new")
    try replica.stop()
  }

  @Test("an operation that cannot read what it replaces ends writes, not reads, now and at the next start")
  func operation() async throws {
    var replica = try await filled()
    disk.damage(keysEndingWith: "key 8")
    try await replica.write("before", "kept")
    let uncertain = await expectFailure(ReplicaError.self) {
      try await replica.write("key 8", "?", expecting: .absent)
    }
    #expect(uncertain?.code == .uncertain && uncertain?.detail.contains("000007.sst") == true)
    for _ in 0..<2 {
      let refused = await expectFailure(ReplicaError.self) { try await replica.write("more", "?") }
      #expect(refused?.code == .halted && refused?.detail.contains("000007.sst") == true)
      #expect(replica.readOnly == refused && replica.failure == nil)
      #expect(try replica.read("before") == "kept" && replica.read("key 9") == "old 9")
      #expect(throws: StorageError.self) { try replica.read("key 8") }
      _ = try await replica.refreshedView(of: nil)
      let end = #expect(throws: ReplicaError.self) { try replica.stop() }
      #expect(end?.code == .halted && end?.isDamage == true)
      replica = try await Replica.test(configuration)
    }
    try? replica.stop()
    disk.repair()
    replica = try await Replica.test(configuration)
    #expect(try replica.read("key 8") == "old 8" && replica.readOnly == nil)
    try await replica.write("more", "yes")
    try replica.stop()
  }

  @Test("a start that cannot apply acknowledged entries refuses reads of what they change, and no others")
  func staleKeys() async throws {
    let replica = try await filled()
    let other = try #require(KeyspaceName("other"))
    try await replica.write("key 1", "in another keyspace", in: other)
    try await replica.write("key 8", nil, expecting: .digest(digest("key 8", "old 8")))
    try await replica.write("key 9", "new")
    disk.kill()
    disk.damage(keysEndingWith: "key 8")
    let again = try await Replica.test(configuration)
    #expect(again.readOnly?.code == .halted)
    for key in ["key 8", "key 9"] {
      let error = #expect(throws: ReplicaError.self) { try again.get(key) }
      #expect(error?.code == .damaged)
    }
    #expect(try again.get("key 5") == "old 5")
    let error = await expectFailure(ReplicaError.self) { try await again.refreshedView(of: .default) }
    #expect(error?.code == .damaged)
    _ = try await again.refreshedView(of: other)
    try? again.stop()
  }

  @Test("a change of a deadline that cannot be applied makes its key and the deadlines unknown")
  func staleDeadlines() async throws {
    let replica = try await filled()
    let other = try #require(KeyspaceName("other"))
    _ = try await replica.propose(.featureLevel(.deadlines))
    try await replica.write("broken", "v", in: other)
    try replica.stop()
    let writer = try await Replica.test(configuration)
    try await writer.write(
      "broken", nil, expecting: .digest(digest("broken", "v")), in: other)
    let change = try EncodedOperations([
      StreamDiffCore.Operation(settingDeadline: .latest, of: Array("key 9".utf8))
    ])
    let deadlines = KeyspaceName.default.deadlines
    _ = try await writer.propose(
      .operations(OperationBatch(keyspace: deadlines, kind: .plain, operations: change)))
    disk.kill()
    disk.damage(keysEndingWith: "broken")
    let again = try await Replica.test(configuration)
    let refusal = #expect(throws: ReplicaError.self) { try again.get("key 9") }
    #expect(refusal?.code == .damaged)
    #expect(try again.get("key 5") == "old 5")
    for name in [.default, deadlines] {
      let error = await expectFailure(ReplicaError.self) { try await again.refreshedView(of: name) }
      #expect(error?.detail.contains("entries that cannot be applied") == true, "\(name): \(error as Any)")
    }
    try? again.stop()
  }

  @Test(
    "a state that cannot be written or flushed can still be read, and neither call is repeated",
    arguments: [
      DiskCall.change(.stateBatch), .sync(.stateFlush),
    ])
  func engineStops(call: DiskCall) async throws {
    var configuration = configuration
    configuration.limits.unflushedBytes = 1000
    let replica = try await Replica.test(configuration)
    try await replica.write("before", "kept")
    disk.fail(call)
    var last = 0
    var refused: ReplicaError?
    while refused == nil {
      do { try await replica.write("key", "\(last + 1)") } catch let error as ReplicaError {
        if error.code == .halted { refused = error }
        continue
      }
      last += 1
    }
    #expect(
      refused?.detail.contains(call.name) == true && refused?.detail.contains("Input/output error") == true)
    #expect(try replica.read("before") == "kept" && replica.read("key") == (last == 0 ? nil : "\(last)"))
    _ = try await replica.refreshedView(of: nil)
    let calls = disk.calls.count
    #expect(throws: ReplicaError.self) { try replica.stop() }
    #expect(
      !disk.calls[calls...].contains(.sync(.stateFlush))
        && !disk.calls[calls...].contains(.change(.stateBatch)))
    disk.kill()
    let healed = try await Replica.test(configuration)
    #expect(try healed.read("before") == "kept")
    try await healed.write("after", "it")
    try healed.stop()
  }

  @Test(
    "a table that cannot be opened loses no data while the log has everything",
    arguments: [0, 1])
  func replaced(table: Int) async throws {
    let directory = ReplicaDirectory()
    let configuration = ReplicaConfiguration.test(directory)
    let state = configuration.directory + "/state"
    for turn in 0..<2 {
      let replica = try await Replica.test(configuration)
      for number in 0..<20 where turn == 0 || number % 2 == 0 {
        try await replica.write("key \(number)", "\(turn) of \(number)")
      }
      try replica.stop()
    }
    let tables = try PosixFileSystem().list(state).filter { $0.hasSuffix(".sst") }.sorted()
    try #require(tables.count == 2)
    var content = try Data(contentsOf: URL(filePath: "\(state)/\(tables[table])"))
    content[content.count - 3] ^= 4
    try content.write(to: URL(filePath: "\(state)/\(tables[table])"))
    for _ in 0..<2 {
      let replica = try await Replica.test(configuration)
      #expect(replica.readOnly == nil)
      for number in 0..<20 { #expect(try replica.read("key \(number)") == "\(1 - number % 2) of \(number)") }
      try await replica.write("after", "it")
      try replica.stop()
    }
    // The damaged files are kept, once.
    #expect(try PosixFileSystem().list(state + "-damaged-1").contains(tables[table]))
    #expect(try !PosixFileSystem().list(configuration.directory).contains("state-damaged-2"))
    let check = try await DirectoryCheck.run(configuration.directory)
    #expect(check.isSound)
  }

  private func digest(_ key: String, _ value: String) -> Digest {
    var hash = SHA256()
    return EntryDigest.of(key: Array(key.utf8), value: Array(value.utf8), using: &hash)
  }
}

extension Replica {
  /// Reads a value as a client does.
  fileprivate func get(_ key: String) throws -> String? {
    guard case .found(let value, _) = try get(Array(key.utf8), in: .default, blocking: true) else {
      return nil
    }
    return String(decoding: value, as: UTF8.self)
  }
}
