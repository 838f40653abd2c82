import StreamDiffCore
import StreamDiffRepository
import Testing

@Suite struct DeadlineManifestTests {
  private static func keyspace(_ name: String, _ kind: KeyspaceKind = .plain, entries: Int = 1)
    -> RepositoryManifest.Keyspace
  {
    let position = KeyspacePosition(root: SHA256.digest([]), entries: entries, bytes: 9)
    return .init(name: KeyspaceName(stored: name)!, kind: kind, position: position)
  }

  private static func manifest(_ keyspaces: [RepositoryManifest.Keyspace]) -> RepositoryManifest {
    RepositoryManifest(version: 1, time: 0, message: "", origin: .push, keyspaces: keyspaces)
  }

  @Test("a manifest requires the feature exactly if it has deadlines, and does not list them")
  func feature() throws {
    let longest = String(repeating: "a", count: KeyspaceName.maximumBytes)
    let names = [longest, longest + "@deadlines", "b", "b.c", "b@deadlines"]
    let expiring = Self.manifest(names.map { Self.keyspace($0) })
    let feature: [UInt8] = [1, 9] + "deadlines".utf8
    #expect(expiring.encoded.starts(with: feature))
    #expect(try RepositoryManifest(decoding: expiring.encoded) == expiring)
    #expect(expiring.keyspaces.map(\.name.description) == [longest, "b", "b.c"])

    let plain = Self.manifest(expiring.keyspaces).encoded
    #expect(plain.first == 0)
    for body in [[0] + expiring.encoded.dropFirst(feature.count), feature + plain.dropFirst()] {
      let error = #expect(throws: RepositoryError.self) { try RepositoryManifest(decoding: body) }
      #expect(error?.detail.contains("its features do not match") == true)
    }
  }

  @Test(
    "a hidden keyspace must hold the deadlines of a plain one",
    arguments: [
      [keyspace("a@deadlines")], [keyspace("a", .directory), keyspace("a@deadlines")],
      [keyspace("a"), keyspace("a@deadlines", entries: 2)],
      [keyspace("a"), keyspace("a@deadlines", entries: 0)],
      [keyspace("a"), keyspace("a@expiries")], [keyspace("a"), keyspace("a@versions")],
    ])
  func malformed(keyspaces: [RepositoryManifest.Keyspace]) {
    let error = #expect(throws: RepositoryError.self) {
      try RepositoryManifest(decoding: Self.manifest(keyspaces).encoded)
    }
    #expect(error?.detail.contains("does not hold the deadlines") == true)
  }
}
