import StreamDiffCore
import StreamDiffRepository
import Testing

@Suite("The mode of a pushed directory in a manifest")
struct TopModeManifestTests {
  private static func manifest(_ mode: TopMode) -> RepositoryManifest {
    var keyspace = RepositoryManifest.Keyspace(name: .default, kind: .directory, position: .empty)
    keyspace.topMode = mode
    return RepositoryManifest(version: 1, time: 2, message: "", origin: .push, keyspaces: [keyspace])
  }

  @Test("a private mode is a patch without parts, which the former release ignores")
  func format() throws {
    let root: [UInt8] = Array("top mode".utf8) + [UInt8](repeating: 0, count: 22) + [0xe8, 0x01]
    // The last byte of an open directory's manifest is its number of patches.
    var stored = Array(Self.manifest(.open).encoded.dropLast())
    stored += [1]
    stored += root + root
    stored += [0]
    let expected = Self.manifest(TopMode(ofDirectory: 0o750))
    #expect(expected.encoded == stored)
    #expect(try RepositoryManifest(decoding: stored) == expected)
    #expect(try RepositoryManifest(decoding: Self.manifest(.open).encoded) == Self.manifest(.open))
  }
}
